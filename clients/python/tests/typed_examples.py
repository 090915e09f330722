"""Only mypy reads this: the types that users get. An ignored error that is none fails the check."""

from pathlib import Path

from understudy import Cluster, Job, JobFailed


def area(radius: float) -> float:
    return 3.14 * radius**2


async def examples(cluster: Cluster) -> None:
    number: Job[float] = cluster.submit(area, 2.0)
    text: str = await cluster.submit("./thumbnail $1", "a.png")
    areas: list[float] = list(cluster.map(area, range(5), chunksize="auto"))
    frames = cluster.batch("./render $1", range(250), name="film", workdir="/srv/film")
    cluster.submit(["make", "-j4"], workdir=Path.cwd(), cpu=4, timeout="10m", after=[frames, (number, "ended")])
    cluster.submit(Path("plot.py"), "data.csv", files=["data.csv"], outputs=["plot.png"]).save("results")
    cluster.submit("./encode *.png", input_from=[number, (frames, "*.png")])
    try:
        cluster.schedule("30 2 * * *", "./backup --all", name="backup", timezone="Europe/Prague").run().result(60)
    except JobFailed as failure:
        print(failure.exit_code, failure.stderr, text, areas)
    cluster.submit("true", timeot="5m")  # type: ignore[call-overload]
    cluster.submit(area, "two")  # type: ignore[arg-type]
