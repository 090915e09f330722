"""What a call pays for. These tests count, and take no times."""

# The fixtures are imported.

from test_runner import imported, own_folder, url, write  # noqa: F401

from understudy._sending._environment import may_set_variables

READS = [
    "os.environ.get('A', f())",
    "os.environ['A']",
    "os.environ[name]",
    "'A' in os.environ",
    "{**os.environ}",
    "from os import environ; environ.copy()",
    "'load_dotenv'",
]
WRITES = [
    "os.environ['A'] = os.environ['B']",
    "os.environ['A'] += 'b'",
    "del os.environ['A']",
    "os.environ.setdefault('A', 'b')",
    "def f(): return os.environ",
    "from os import environ as env",
    "def f(): from os import environ",
    "from dotenv import load_dotenv; load_dotenv()",
    "os.putenv(*pair[0])",
    "fill(os.environ, a[b])",
]


def test_only_what_may_set_a_variable_stops_preloading():
    assert [line for line in READS + WRITES if may_set_variables(compile(line, "", "exec"))] == WRITES
