"""Runs a REST module, unless YAML has changed an option that must be text.

`meta/runtime.yml` routes the modules here. A module checks its secrets itself.
"""

from __future__ import annotations

from typing import Any

from ansible.errors import AnsibleActionFail
from ansible.plugins.action import normal

from ..module_utils.errors import Failure
from ..plugin_utils.spelling import check_text

TEXT_OPTIONS = ("name", "description", "tenant", "class", "target", "chap_user", "secret_file")
TEXT_LISTS = ("buckets", "initiators", "ip_ranges", "allowed_hosts")


class ActionModule(normal.ActionModule):
    def run(self, tmp: None = None, task_vars: dict[str, Any] | None = None) -> Any:
        problems = []
        for option in (*TEXT_OPTIONS, *TEXT_LISTS):
            given = self._task.args.get(option)
            for value in given if isinstance(given, list) else [given]:
                try:
                    check_text(option, value, self._display.warning)
                except Failure as error:
                    problems.append(str(error))
        if problems:
            raise AnsibleActionFail("\n".join(problems))
        return super().run(tmp, task_vars)
