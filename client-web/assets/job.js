// The page of one job.
"use strict";
