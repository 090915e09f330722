"""Fits a line to noisy points by gradient descent. Usage: fit.py RATE SEED"""

import json
import random
import sys

rate, seed = float(sys.argv[1]), int(sys.argv[2])
random.seed(seed)

slope = offset = 0.0
for _ in range(300):
    x = random.uniform(-1, 1)
    error = slope * x + offset - (2 * x + 1 + random.gauss(0, 0.5))
    slope -= rate * error * x
    offset -= rate * error

# The last line of the output becomes columns of the batch.
loss = (slope - 2) ** 2 / 3 + (offset - 1) ** 2
print(json.dumps({"loss": loss, "slope": slope}))
