"""The former name of ``domain.actions``, kept because permission hooks import it."""

from django_pgbroker.domain.action_types import Action
from django_pgbroker.domain.actions import *  # noqa: F403
from django_pgbroker.domain.actions import ACTIONS, get_action

Verb = Action
VERBS = ACTIONS
find_verb = get_action
