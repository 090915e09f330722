"""What the walk over all pages looks at: a cluster in use, and then the worst that people can give it."""

import json
import time
from urllib.parse import quote

from support import EVIL, PATIENCE_MS, read, send

TURNED = "\u202edetrevni\u202c \x1b[31mred\x1b[0m " + EVIL
NO_SPACE = "echo 'frame= 9120 fps= 25 q=28.0 size= 101376KiB'; echo 'av_interleaved_write_frame(): No space left on device' >&2; exit 1"
REFUSED = """import sys
print("connecting to db.internal:5432")
print("Traceback (most recent call last):", file=sys.stderr)
print('  File "load.py", line 41, in main', file=sys.stderr)
sys.exit("psycopg.OperationalError: connection refused: db.internal:5432")
"""
FIT = 'wc "${EACH}" | tee "${EACH}".out'
# Prints so many epochs of a training with this rate. One loss is NaN.
EPOCHS = """import json, math, sys
rate = float(sys.argv[1])
for epoch in range(1, int(sys.argv[2]) + 1):
    loss = 0.1 + 2 * math.exp(-rate * epoch) + 0.04 * math.sin(epoch * 7 * rate + epoch)
    print(json.dumps({"epoch": epoch, "loss": math.nan if epoch == 17 else loss, "val": {"accuracy": 1 / (1 + loss)}}), flush=True)
"""
MILLION = """seq 1000000 | awk '{ printf "{\\"step\\": %d", NR; for (m = 1; m < 8; m++) printf ", \\"m%d\\": %.3f", m, rand(); print "}" }'"""


def named(name, payload, kind="sh", labels=(), **fields):
    return {"class": kind, "payload": payload, "labels": {"name": name, **dict(labels)}, **fields}


def batch(url, name, jobs, wait=True):
    made = send(url, "/jobs/batch", {"name": name, "jobs": jobs})["batch"]
    if wait:
        read(url, f"/batches/{made}?wait=60s")
    return f"/batches/{made}"


def sweep(url, name, results):
    """A batch whose jobs have two parameters, and print these objects."""
    jobs = []
    for number, result in enumerate(results):
        labels = {"columns": "rate,seed", "rate": str(10 ** -(number // 4 % 3 + 1)), "seed": str(number % 4)}
        jobs.append(named(name, json.dumps(result), "echo", labels))
    return batch(url, name, jobs)


def trainings(url):
    """A batch of which four trainings have ended, and two still run. Returns its page and that of a running job."""
    jobs = []
    for number, rate in enumerate(["0.02", "0.05", "0.1", "0.2", "0.03", "0.3"]):
        runs = number >= 4
        script = EPOCHS + ("import time; time.sleep(3600)" if runs else "")
        jobs.append(named("train", script, "python", {"columns": "rate", "rate": rate}, args=[rate, "25" if runs else "40"]))
    made = send(url, "/jobs/batch", {"name": "train", "jobs": jobs})
    deadline = time.monotonic() + PATIENCE_MS / 1000
    while not all(read(url, f"/jobs/{job}").get("newest_line") for job in made["ids"][4:]):
        assert time.monotonic() < deadline, "the trainings never printed"
        time.sleep(0.05)
    return f"/batches/{made['batch']}", f"/jobs/{made['ids'][5]}"


def pipeline(failing=""):
    check = f'test "$EACH" != "{failing}" || exit 3; ' if failing else ""
    steps = [
        {"name": "split", "payload": "mkdir parts; cd parts; seq 9 | tee a 'b c' d", "outputs": ["parts/*"]},
        {"name": "fit", "payload": check + FIT, "each": "split:parts/*", "outputs": ["{}.out"], "memory": "64M"},
        {"name": "merge", "payload": "cat parts/*.out", "needs": ["fit"]},
    ]
    return {"name": "report", "steps": [{"class": "sh", "max_attempts": 1, **step} for step in steps]}


def running(url, fields):
    job = send(url, "/jobs", fields)["id"]
    deadline = time.monotonic() + PATIENCE_MS / 1000
    while not read(url, f"/jobs/{job}")["progress"]["text"]:
        assert time.monotonic() < deadline, "the job never reported progress"
        time.sleep(0.05)
    return job


def in_use(url):
    """Fills a cluster as a small team would. Returns all pages by name."""

    def job(fields, wait="0s"):
        return send(url, f"/jobs?wait={wait}", fields)["id"]

    def part(number):
        name = f"episode {number // 12 + 1:02}, 1080p, part {number % 12 + 1}"
        if number % 17 == 11:
            return named(name, NO_SPACE, max_attempts=1, submitter="petr")
        return named(name, f"frame=17982 fps= 25 q=28.0 size= {198016 + 64 * number}KiB speed=1.04x", "echo", submitter="petr")

    encoded = batch(url, "encode season 3", [part(number) for number in range(120)])
    steps = batch(url, "release 4.2", [
        named("build", "echo built 214 files", ref="build"),
        named("unit tests", "echo 312 passed", ref="unit", after=["#build"]),
        named("browser tests", "echo 'FAILED test_login: no button Log in' >&2; exit 1", ref="browser", after=["#build"], max_attempts=1),
        named("publish", "echo published", after=["#unit", "#browser"]),
    ])
    fits = sweep(url, "fit", [{"loss": 1 / (3 + number * 5 % 12), "val": {"accuracy": 0.9}} for number in range(12)])
    report = send(url, "/pipelines", pipeline(failing="parts/d"))["batch"]
    read(url, f"/batches/{report}?wait=60s")
    orders = {"labels": {"project": "orders"}, "submitter": "anna", "max_attempts": 2, "retry": {"base": "100ms"}}
    failed = job(named("import orders", REFUSED, "python", args=["--day", "2026-12-22"], env={"PGHOST": "db.internal"}, **orders), "30s")
    job(named("nightly report", REFUSED, "python", **orders), "30s")
    job(named("invoice 2026-1187", "echo /srv/invoices/2026-1187.pdf", submitter="anna"), "30s")
    done = job(named("grade hw4, group 2", "echo compiling; echo 11 of 12 tests passed"), "30s")
    for name, cron in [("heartbeat", "*/5 * * * *"), ("backup-db", "30 2 * * *"), ("thumbnails", "@hourly")]:
        send(url, "/schedules", {"name": name, "cron": cron, "job": {"class": "echo", "payload": "done"}})
    for _ in range(3):
        send(url, "/schedules/heartbeat/run?wait=30s", {})
    training = "seq -f 'epoch %g of 90' 41; echo ::progress 0.46 epoch 41 of 90, loss 0.312; sleep 3600"
    runs = running(url, named("train resnet, seed 3", training, submitter="petr"))
    running(url, named("crawl catalogue", "echo ::progress 0.76 page 1,204 of 1,580; sleep 3600", submitter="anna"))
    sweep_page, training_page = trainings(url)
    queued = job(named("render trailer", "true", requires={"gpu": "a100"}))
    job(named("upload trailer", "true", after=[queued]))
    job(named("send reminders", "true", delay="1h", expires="2h"))
    return {
        "overview": "/",
        "jobs": "/jobs",
        "jobs-failed": "/jobs?state=failed&q=refused",
        "jobs-sheet": "/jobs#new",
        "jobs-retry": "/jobs/retry?state=failed",
        "job-new": "/jobs/new",
        "job-edit": f"/jobs/new?from={failed}",
        "job-failed": f"/jobs/{failed}",
        "job-running": f"/jobs/{runs}",
        "job-queued": f"/jobs/{queued}",
        "job-curves": training_page,
        "job-succeeded": f"/jobs/{done}",
        "batches": "/batches",
        "batch": encoded,
        "batch-values": fits + "?sort=value.loss&log=1",
        "batch-steps": steps,
        "batch-curves": sweep_page,
        "batch-pipeline": f"/batches/{report}",
        "schedules": "/schedules",
        "schedule": "/schedules/heartbeat",
        "cluster": "/cluster",
        "usage": "/usage",
        "drain": "/nodes/master/drain",
        "logs": "/logs",
        "logs-context": "/logs?q=result&around=40",
        "logs-mistake": "/logs?q=%22open",
        "demo": "/demo",
        "docs": "/docs",
        "docs-objects": "/docs?show=objects",
        "missing": "/jobs/x",
    }


def at_its_worst(url):
    """Adds hostile text, and fills all lists with long names. Returns the pages that are new."""
    labels = {"name": TURNED, TURNED[:20]: TURNED}
    script = "printf '%s\\n' \"$1\"; printf '%s\\n' \"$1\" >&2; exit 3"
    name = "\u202e\"><b>&night"
    send(url, "/schedules", {"name": name, "cron": "@hourly", "job": {"class": "echo", "payload": TURNED}})
    long = "a_name_without_a_place_to_break_" * 6
    jobs = [named(f"{long}{number}", f"echo {long} >&2; exit 3", max_attempts=1) for number in range(55)]
    jobs += [named(f"{long}{number}", long, "echo") for number in range(55)]
    ended = batch(url, name, jobs)
    batch(url, long[:60], [named(f"{long}{number}", "true", delay="1h") for number in range(55)], wait=False)
    values = sweep(url, "values", [{TURNED: number, "": TURNED + str(number), long: long} for number in range(55)])
    fields = {"class": "sh", "payload": script, "args": [TURNED], "max_attempts": 1, "labels": labels, "submitter": TURNED}
    failed = send(url, "/jobs?wait=30s", fields)["id"]
    members = [json.dumps({TURNED: line, "text": TURNED, **{f"member_{number}": line / 7 for number in range(99)}}) for line in range(30)]
    many = send(url, "/jobs/batch", {"jobs": [named(TURNED, "\n".join(members) + "\ndone", "echo") for _ in range(14)]})
    read(url, f"/batches/{many['batch']}?wait=60s")
    million = send(url, "/jobs?wait=60s", named("a million lines", MILLION))["id"]
    return {
        "job-million": f"/jobs/{million}",
        "job-members": f"/jobs/{many['ids'][0]}?against=" + quote(TURNED),
        "batch-members": f"/batches/{many['batch']}?curve=" + quote(TURNED),
        "jobs-long": "/jobs?state=failed",
        "jobs-hostile": "/jobs?q=" + quote(EVIL),
        "job-hostile": f"/jobs/{failed}",
        "job-hostile-edit": f"/jobs/new?from={failed}",
        "batch-values-hostile": values + "?x=value.",
        "batch-hostile": ended,
        "schedule-hostile": "/schedules/" + quote(name, safe=""),
    }
