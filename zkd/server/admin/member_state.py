"""The parts of the admin process from which members' questions are answered."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from zkd.config import Config
    from zkd.server.admin.author_collector import AuthorCollector
    from zkd.server.admin.console.frontends import FrontEnds
    from zkd.server.admin.history import Recorder
    from zkd.server.admin.own_views import OwnViews
    from zkd.server.admin.questions import ThreadQuestions


@dataclass(frozen=True, slots=True)
class MemberState:
    """The first argument of each function in `member_answers.py`. It also exists without the admin
    server."""

    config: Config
    admin_port: int
    """The port of the admin server; 0 if it is not known."""
    questions: ThreadQuestions
    frontends: FrontEnds
    recorder: Recorder
    runtime_dir: Callable[[], Path]
    """Returns the present directory of the server's sockets."""
    views: OwnViews
    authors: AuthorCollector | None = None
