"""Makes the mutants of a module with mutmut, and gives each one a name that outlasts edits.

Beside mutmut's changes of operators, constants, arguments and assignments, the suite drops calls,
guards and halves of conditions, and swaps `all` with `any` and `min` with `max`. Default arguments,
texts of several words, calls of a logger, assertions and `None` in place of `False` are left out. A
mutant is not active during imports, or in a new interpreter that a test starts.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator

import libcst as cst
import libcst.matchers as match
from libcst.metadata import MetadataWrapper, PositionProvider
from mutmut.mutation.file_mutation import MutationVisitor
from mutmut.mutation.mutators import mutation_operators
from mutmut.mutation.pragma_handling import IgnoredCode

from tests.mutations.trial import Mutant

OPPOSITES = {"all": "any", "any": "all", "min": "max", "max": "min"}
LEVELS = match.Name(match.MatchRegex("debug|info|warning|error|exception"))
LOG_CALL = match.Call(match.Attribute(match.Name(match.MatchRegex("_?log")), LEVELS))
FALSE = match.Name("False") | match.Arg(match.Name("False"))
PROSE = re.compile(r"""f?["'](?![A-Z]{2,} ).*[a-z}][,.:;]? [a-z{`]""", re.DOTALL)
"""A string of several words that is not SQL."""


def _slips(node: cst.CSTNode) -> Iterator[cst.CSTNode]:
    """Yield mutations that mutmut lacks: a forgotten call, guard or half of a condition."""
    if isinstance(node, cst.Expr) and isinstance(node.value, cst.Call | cst.Await):
        yield cst.Pass()
    elif isinstance(node, cst.If) and not isinstance(node.test, cst.BooleanOperation):
        yield node.with_changes(test=cst.Name("False"))
    elif isinstance(node, cst.BooleanOperation):
        for half in (node.left, node.right):
            yield half.with_changes(lpar=[*node.lpar, *half.lpar], rpar=[*half.rpar, *node.rpar])
    elif isinstance(node, cst.Call) and getattr(node.func, "value", None) in OPPOSITES:
        yield node.with_changes(func=cst.Name(OPPOSITES[node.func.value]))


def _is_wording(node: cst.CSTNode) -> bool:
    """Return whether the node is the text of a message, a call of a logger, or an assertion."""
    if isinstance(node, cst.Arg | cst.Expr):
        node = node.value
    if isinstance(node, cst.BaseString):
        return PROSE.search(cst.Module([]).code_for_node(node)) is not None
    return isinstance(node, cst.Assert) or (
        isinstance(node, cst.Call) and match.matches(node, LOG_CALL)
    )


class _Visitor(MutationVisitor):
    """Unlike mutmut's visitor, this one enters decorated functions and leaves out wording."""

    def _skip_node_and_children(self, node: cst.CSTNode) -> bool:
        if isinstance(node, cst.FunctionDef):
            return False
        is_skipped = isinstance(node, cst.Parameters) or _is_wording(node)
        return is_skipped or super()._skip_node_and_children(node)

    def _removes_ignored_code(self, node: cst.CSTNode, mutated_node: cst.CSTNode) -> bool:
        """Also leave out None in place of False, and the removal of a positional argument, which
        another mutant replaces by None."""
        removed = set(node.children) - set(mutated_node.children)
        if isinstance(node, cst.Call) and len(mutated_node.args) < len(node.args):
            return any(_is_wording(one) or not one.keyword for one in removed)
        return any(_is_wording(one) or match.matches(one, FALSE) for one in removed)


def _split(old: list[str], new: list[str]) -> tuple[list[str], ...]:
    """Return the common head, the middle of `old`, the middle of `new`, and the common tail."""
    head = tail = 0
    shorter = min(len(old), len(new))
    while head < shorter and old[head] == new[head]:
        head += 1
    while head + tail < shorter and old[~tail] == new[~tail]:
        tail += 1
    return (
        old[:head],
        old[head : len(old) - tail],
        new[head : len(new) - tail],
        old[len(old) - tail :],
    )


def _difference(before: str, after: str) -> str:
    """Return the changed lines as one line, with the change written as `{old => new}`."""
    changed = _split(before.splitlines(), after.splitlines())[1:3]
    words = (re.findall(r"\w+|[<>=!]+|.", " ".join(" ".join(lines).split())) for lines in changed)
    head, old, new, tail = map("".join, _split(*words))
    return f"{head}{{{old} => {new}}}{tail}"


def mutants_of(module: str, source: str) -> list[Mutant]:
    """Return the mutants of the functions and methods in `source`, the text of `module`."""
    wrapper = MetadataWrapper(cst.parse_module(source))
    operators = [*mutation_operators, (cst.CSTNode, "slip", _slips)]
    visitor = _Visitor(operators, IgnoredCode(set(), set(), set()))
    wrapper.visit(visitor)
    tree, places = wrapper.module, wrapper.resolve(PositionProvider)
    text_of = tree.code_for_node
    classes = [node for node in tree.body if isinstance(node, cst.ClassDef)]
    owners = {member: node.name.value for node in classes for member in node.body.body}
    starts = {
        place.start.line
        for node, place in places.items()
        if isinstance(node, cst.BaseStatement | cst.ExceptHandler)
    }
    mutants, names, seen = [], Counter(), set()
    for mutation in visitor.mutations:
        function, node = mutation.contained_by_top_level_function, mutation.original_node
        if not isinstance(function, cst.FunctionDef):
            continue
        text = text_of(function.deep_replace(node, mutation.mutated_node))
        if (function, text) in seen:
            continue
        seen.add((function, text))
        owner = owners.get(function)
        qualified = ".".join(filter(None, (owner, function.name.value)))
        name = f"{qualified}: {_difference(text_of(function), text)}"
        names[name] += 1
        name += f" #{names[name]}" if names[name] > 1 else ""
        place = places[node.test if isinstance(node, cst.If) else node]
        start = max(line for line in starts if line <= place.start.line)
        first_line = places[(*function.decorators, function)[0]].start.line
        lines = range(start, place.end.line + 1)
        mutants.append(Mutant(module, name, qualified, first_line, lines, text))
    return mutants
