// The start page.
"use strict";
