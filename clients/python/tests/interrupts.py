"""Programs that get Ctrl-C while they wait for jobs."""

import os
import re
import subprocess
import sys

from conftest import PATIENCE_S, PROGRAM

from understudy import Cluster

#: The signal comes when the main thread waits for a future, for Dask's queue, or in the loop of joblib.
START = """
import os, signal, sys, threading, time, traceback, understudy
cluster = understudy.Cluster(sys.argv[1])
nap = lambda _: time.sleep(600)

def is_waiting():
    names = [frame.name for frame in traceback.extract_stack(sys._current_frames()[threading.main_thread().ident])]
    return cluster._open_jobs and names[-1] in ("wait", "_retrieve") and "start" not in names

def interrupt():
    while not is_waiting():
        time.sleep(0.01)
    signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)

signal.signal(signal.SIGINT, signal.default_int_handler)
threading.Thread(target=interrupt, daemon=True).start()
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
