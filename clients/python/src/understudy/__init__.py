"""Client of Understudy, a replicated job queue and scheduler. Each job is a `concurrent.futures.Future`.

with Cluster() as cluster:
    print(cluster.submit("echo $((6*7))").result())
"""

from ._batch import Batch
from ._cluster import Cluster
from ._errors import Invalid, JobFailed, NotFound, Refused, Unauthorized, Unavailable, UnderstudyError, UnreadableResult
from ._fields import JobFields
from ._http import VERSION as __version__
from ._job import Job
from ._schedule import Schedule
from ._warnings import ClusterWarning

__all__ = [
    "Batch",
    "Cluster",
    "ClusterWarning",
    "Invalid",
    "Job",
    "JobFailed",
    "JobFields",
    "NotFound",
    "Refused",
    "Schedule",
    "Unauthorized",
    "Unavailable",
    "UnderstudyError",
    "UnreadableResult",
    "__version__",
]
