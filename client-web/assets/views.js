// Batches, schedules, cluster, logs and the other views.
"use strict";
