"""Programs that get Ctrl-C while they wait for jobs."""

import os
import re
import subprocess
import sys

from conftest import PATIENCE_S, PROGRAM

from understudy import Cluster

#: Raises one `KeyboardInterrupt` in the main thread as soon as the program's `is_waiting(thread)` is true.
#: CPython sleeps through a signal that comes just before it blocks on a lock, and that is when other threads get to
#: run. So the signal is repeated until its handler has run.
CTRL_C = """
import signal, threading, time
is_interrupted = False

def raise_once(number, frame):
    global is_interrupted
    if not is_interrupted:
        is_interrupted = True
        raise KeyboardInterrupt

def interrupt(thread):
    while not is_waiting(thread):
        time.sleep(0.01)
    while not is_interrupted:
        signal.pthread_kill(thread, signal.SIGINT)
        time.sleep(0.01)

signal.signal(signal.SIGINT, raise_once)
threading.Thread(target=interrupt, args=[threading.get_ident()], daemon=True).start()
"""
#: The signal comes when the main thread waits for a future, for Dask's queue, or in the loop of joblib.
START = f"""
import sys, time, traceback, understudy
cluster = understudy.Cluster(sys.argv[1])
nap = lambda _: time.sleep(600)

def is_waiting(thread):
    names = [frame.name for frame in traceback.extract_stack(sys._current_frames()[thread])]
    return cluster._open_jobs and names[-1] in ("wait", "_retrieve") and "start" not in names
{CTRL_C}
"""


def open_jobs(url):
    return Cluster(url)._nodes.json("GET", "/api/v1/jobs?state=queued,running")["items"]


def interrupted(url, text):
    """Returns the standard error of the program."""
    ran = subprocess.run([sys.executable, "-c", START + text, url], capture_output=True, text=True, timeout=PATIENCE_S)
    assert ran.stderr.endswith("KeyboardInterrupt\n"), ran.stderr
    return ran.stderr


def cancel_as_advised(url, said, jobs):
    [(count, advice)] = re.findall(r"unfinished jobs continue: (\d+). To cancel them: (.*)", said)
    assert int(count) == len(open_jobs(url)) == jobs
    environment = {name: value for name, value in os.environ.items() if not name.startswith("UNDERSTUDY_")}
    subprocess.run(["sh", "-ec", f'understudy() {{ "$0" "$@"; }}; {advice}', PROGRAM], env=environment, check=True)
    assert open_jobs(url) == []
