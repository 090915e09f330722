"""A package of 3,000 lines that reads a variable, seeds, and imports pandas and scikit-learn."""

MODULES = 10
STEPS = 20
STEP = '''
def clean_{number}(frame, column="value", limit={number}):
    """Drops the rows above a limit."""
    if column not in frame:
        raise KeyError(f"there is no column {{column}}")
    kept = [row for row in frame[column] if row <= limit]
    return pd.Series(kept, name=column)

class Scale{number}:
    def __init__(self, factor={number}):
        self.factor = factor

    def apply(self, values):
        return np.asarray(values) * self.factor

'''
UTILS = """
import random
import numpy as np

def set_seed(seed):
    random.seed(seed)
    np.random.seed(seed)
"""
MODEL = f"""
import os
import numpy as np
import pandas as pd
from sklearn.linear_model import Ridge
from . import utils, {", ".join(f"steps{number}" for number in range(MODULES))}

DATA = os.environ.get("DATA", "data")
utils.set_seed(42)

def norm(scale):
    return float(np.linalg.norm(np.arange(1_000.0) * scale))

def slope(alpha):
    frame = pd.DataFrame(dict(value=range(30)))
    kept = steps0.clean_9(frame)
    return DATA, round(float(Ridge(alpha).fit(kept.to_frame(), steps1.Scale3().apply(kept)).coef_[0]), 6)
"""
STEPS_TEXT = "import numpy as np\nimport pandas as pd\n" + "".join(STEP.format(number=one) for one in range(STEPS))
FILES = {"lab/__init__.py": "", "lab/utils.py": UTILS, "lab/model.py": MODEL}
FILES.update({f"lab/steps{number}.py": STEPS_TEXT for number in range(MODULES)})
