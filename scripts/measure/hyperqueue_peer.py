"""HyperQueue's side of everyday-work: runs /bin/echo for each line of `list`, and writes its time to `seconds`.

Its server listens on all addresses and dials the host's name, so it is started in a network of its own.
"""

import subprocess
import sys
import time
from pathlib import Path

from hyperqueue import Client, Job, LocalCluster
from hyperqueue.cluster import WorkerConfig


def run(client: Client, lines: list[str], folder: Path) -> float:
    folder.mkdir()
    job = Job(default_workdir=folder.resolve())
    tasks = [job.program(["/bin/echo", line], stdout=f"{line}.out", stderr=f"{line}.err") for line in lines]
    # The client's own wait looks only once a second.
    job.program(["touch", "done"], deps=tasks)
    began = time.monotonic()
    client.submit(job)
    while not (folder / "done").exists():
        time.sleep(0.01)
    return time.monotonic() - began


if sys.argv[1] == "client":
    client = Client(sys.argv[2])
    lines = Path("list").read_text().split()
    run(client, lines[:100], Path("warm-up"))
    Path("seconds").write_text(str(run(client, lines, Path("hq"))))
else:
    with LocalCluster(str(Path.cwd() / "hq-server")) as cluster:
        for _ in range(int(sys.argv[1])):
            cluster.start_worker(WorkerConfig(cores=int(sys.argv[2])))
        # The workers are threads of this process, and would fork the client's memory too.
        subprocess.run([sys.executable, __file__, "client", cluster.cluster.server_dir], check=True, timeout=120)
