"""The top of a function's module: seeds, helpers, exit handlers and limits."""

# The fixtures are imported.
# ruff: noqa: F811

from test_runner import imported, own_folder, url, write  # noqa: F401

from understudy import Cluster


def test_a_seeding_function_gets_only_its_own_argument_and_global_generators_still_differ(url):
    text = """
        import random
        CALLS, DICE = [], random.Random()
        def seed_dice(seed): DICE.seed(seed)
        def set_seed(seed):
            import numpy as np
            global RNG
            CALLS.append(seed)
            RNG = np.random.default_rng(seed)
            random.seed(seed)
            seed_dice(seed)
        class World:
            def seed(self, seed):
                CALLS.append(seed)
                self.rng = random.Random(seed)
        WORLD = World()
        """
    write("utils.py", text)
    text = """
        import random, utils
        utils.set_seed(42)
        utils.WORLD.seed(7)
        def trial(_): return utils.CALLS, [one.random() for one in (random, utils.RNG, utils.DICE, utils.WORLD.rng)]
        """
    calls, numbers = zip(*Cluster(url).map(imported("trials", text).trial, range(2)), strict=True)
    assert calls == ([42, 7], [42, 7]) and len({*numbers[0], *numbers[1]}) == 8
