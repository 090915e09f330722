"""Whether code may set environment variables, which libraries read when they are imported."""

from __future__ import annotations

import dis
import functools
from types import CodeType

#: Names by which code reaches its environment.
ENVIRONMENT_NAMES = {"environ", "environb", "putenv", "load_dotenv"}
_READING_METHODS = ("get", "copy", "items", "keys", "values")
_READING_INSTRUCTIONS = ("CONTAINS_OP", "DICT_UPDATE", "DICT_MERGE", "GET_ITER")


@functools.lru_cache(maxsize=1024)
def may_set_variables(code: CodeType) -> bool:
    """Any use of those names counts that is not plainly a read."""
    if any(may_set_variables(inner) for inner in code.co_consts if isinstance(inner, CodeType)):
        return True
    if ENVIRONMENT_NAMES.isdisjoint(code.co_names):
        return False
    instructions = [one for one in dis.get_instructions(code) if one.opname != "EXTENDED_ARG"]
    for index, one in enumerate(instructions):
        if one.opcode not in dis.hasname or one.argval not in ENVIRONMENT_NAMES or one.opname == "STORE_NAME":
            continue
        if not _is_read(instructions[index : index + 3]):
            return True
    return False


def _is_read(instructions: list[dis.Instruction]) -> bool:
    use, following, last = instructions[0], instructions[1], instructions[-1]
    if use.opname == "IMPORT_FROM":
        # The uses of that name are looked at too.
        return following.opname == "STORE_NAME" and following.argval == use.argval
    if following.opname in ("LOAD_ATTR", "LOAD_METHOD"):
        return following.argval in _READING_METHODS
    # Since Python 3.13, one instruction can load two values.
    if following.opname.count("LOAD_") == 1:
        return last.opname == "BINARY_SUBSCR" or (last.opname == "BINARY_OP" and last.argrepr == "[]")
    return following.opname in _READING_INSTRUCTIONS
