"""``manage.py shell``, in which the project's models take precedence over this app's models of the same name."""

from django_pgbroker.management.overrides import find_overridden_command


class Command(find_overridden_command("shell")):  # type: ignore[misc]
    def get_auto_imports(self) -> list[str] | None:
        paths: list[str] | None = super().get_auto_imports()
        if paths is None:
            return None
        ours = {path for path in paths if path.startswith("django_pgbroker.models.")}
        taken = {path.rpartition(".")[2] for path in paths if path not in ours}
        return [path for path in paths if path not in ours or path.rpartition(".")[2] not in taken]
