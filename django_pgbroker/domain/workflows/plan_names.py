"""Find the earlier nodes of a plan that a job's ``depends_on`` names, so that they needn't be stored first."""

from django_pgbroker.domain.errors import CyclicDependency, SelfDependency
from django_pgbroker.domain.workflows.dependencies import Edge, Links, Target, TargetKind, list_candidates
from django_pgbroker.domain.workflows.plan import PlanGroup, PlanJob


class PlanNames:
    """The group names, keys and member names so far. A member's target always has its group's name."""

    def __init__(self) -> None:
        self._groups: list[PlanGroup] = []
        self._nodes: dict[Target, PlanJob | PlanGroup] = {}

    def add_group(self, group: PlanGroup) -> None:
        self._groups.append(group)  # Most plans have no names to look up.

    def add_job(self, job: PlanJob, links: Links, group_name: str | None) -> Links:
        """Set ``job.named``, and return the links with the name of the job's group in references to its members."""

        def in_group(target: Target) -> Target:
            is_own = target.kind is TargetKind.MEMBER and target.group is None
            return target._replace(group=group_name) if is_own else target

        self._nodes.update((Target(TargetKind.GROUP_NAME, name=group.name), group) for group in self._groups)
        self._groups.clear()
        edges: tuple[Edge, ...] = tuple(edge._replace(target=in_group(edge.target)) for edge in links.edges)
        candidates = (each for edge in edges for each in list_candidates(edge.target))
        job.named = {each: node for each in candidates if (node := self._nodes.get(in_group(each)))}
        for target, node in job.named.items():
            _check_cycle(job, target, node)
        for kind, name in ((TargetKind.MEMBER, links.name), (TargetKind.KEY, links.key)):
            if name is not None:
                self._nodes.setdefault(in_group(Target(kind, name=name)), job)
        return links._replace(edges=edges)


def _check_cycle(job: PlanJob, target: Target, node: PlanJob | PlanGroup) -> None:
    """Of the earlier nodes, only the groups around a job and their callbacks wait for it."""
    groups = [node]
    if isinstance(node, PlanJob):
        groups = [edge.target for edge in node.edges if edge.callback is not None]
    around = job.parent if groups else None
    while around and around not in groups:
        around = around.parent
    if around:
        raise (SelfDependency if around is node else CyclicDependency)(
            f"A member of run group {around.name!r} cannot depend on {target}, because neither would ever finish. "
            "Remove the dependency or enqueue the job outside the group."
        )
