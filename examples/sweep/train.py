"""Trains the network of model.py on points.csv, which has random points inside (1) and outside (0) of a circle."""

import argparse
import csv
import json
import random
from pathlib import Path

import model

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--hidden", type=int, default=8, help="number of hidden units")
parser.add_argument("--rate", type=float, default=0.1, help="learning rate")
parser.add_argument("--epochs", type=int, default=60)
parser.add_argument("--seed", type=int, default=1)
args = parser.parse_args()
random.seed(args.seed)

with Path("points.csv").open(newline="") as file:
    points = [(float(row["x"]), float(row["y"]), int(row["label"])) for row in csv.DictReader(file)]
training, validation = points[:90], points[90:]

network = model.untrained(args.hidden)
for epoch in range(1, args.epochs + 1):
    random.shuffle(training)
    for x, y, label in training:
        network.learn(x, y, label, args.rate)
    errors = [abs(network.probability(x, y) - label) for x, y, label in validation]
    loss = sum(error**2 for error in errors) / len(errors)
    accuracy = sum(error < 0.5 for error in errors) / len(errors)
    # Each line is a point of the curves, and the last one fills the job's row of the table.
    print(json.dumps({"epoch": epoch, "loss": loss, "accuracy": accuracy}), flush=True)

network.save(Path("weights.json"))
