"""A network with one hidden layer that sorts points into two classes. Usage: model.py WEIGHTS X Y"""

import json
import math
import random
import sys
from dataclasses import asdict, dataclass
from pathlib import Path


@dataclass
class Unit:
    """A hidden unit, with the weights of its inputs and of its output."""

    x: float
    y: float
    bias: float
    out: float

    def activation(self, x: float, y: float) -> float:
        return math.tanh(self.x * x + self.y * y + self.bias)


class Network:
    def __init__(self, units: list[Unit]) -> None:
        self.units = units

    def probability(self, x: float, y: float) -> float:
        """The probability that a point has the class 1."""
        total = sum(unit.out * unit.activation(x, y) for unit in self.units)
        return (1 + math.tanh(total / 2)) / 2

    def learn(self, x: float, y: float, label: int, rate: float) -> None:
        """Takes one step of gradient descent."""
        step = rate * (self.probability(x, y) - label)
        for unit in self.units:
            activation = unit.activation(x, y)
            inner_step = step * unit.out * (1 - activation**2)
            unit.out -= step * activation
            unit.x -= inner_step * x
            unit.y -= inner_step * y
            unit.bias -= inner_step

    def save(self, path: Path) -> None:
        path.write_text(json.dumps([asdict(unit) for unit in self.units]))


def untrained(hidden: int) -> Network:
    return Network([Unit(*(random.gauss(0, 1) for _ in range(4))) for _ in range(hidden)])


def load(path: Path) -> Network:
    return Network([Unit(**unit) for unit in json.loads(path.read_text())])


if __name__ == "__main__":
    network = load(Path(sys.argv[1]))
    print(round(network.probability(float(sys.argv[2]), float(sys.argv[3]))))
