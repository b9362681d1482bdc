"""Checks the rules of a request in one package, with a fake clock and scripted replies."""

import argparse
import os
import subprocess
import sys
from collections.abc import Callable
from functools import partial

from history import History
from plays import SCENES, random_run
from rules import RULES
from stage import Stage


def broken_rules(history: History) -> list[str]:
    broken = []
    for rule in RULES:
        try:
            rule(history)
        except AssertionError as error:
            broken.append(f"{rule.__name__.replace('_', ' ')} {error}".strip())
    return broken


def main() -> None:
    parser = argparse.ArgumentParser(prog="scripts/rules", description=__doc__)
    parser.add_argument("--runs", type=int, default=200, help="the number of random runs")
    parser.add_argument("--only", metavar="NAME", help="play one seed or scene, and print its history")
    parser.add_argument("puppet", nargs=argparse.REMAINDER, help="the command of the puppet")
    arguments = parser.parse_args()
    if not arguments.puppet:
        parser.error("name the command of a puppet")
    if not __debug__:
        parser.error("the rules are assertions, so unset PYTHONOPTIMIZE")

    first_seed = 1 + int(os.environ.get("SEED_OFFSET", 0))  # `make test-release` sets it.
    seeds = range(first_seed, first_seed + arguments.runs)
    plays: dict[str, Callable[[Stage], History]] = {scene.__name__: scene for scene in SCENES}
    if arguments.only in plays:
        plays = {arguments.only: plays[arguments.only]}
    elif arguments.only is None:
        plays |= {str(seed): partial(random_run, seed=seed) for seed in seeds}
    elif arguments.only.isdigit():
        plays = {arguments.only: partial(random_run, seed=int(arguments.only))}
    else:
        parser.error(f"--only takes a seed, or one of the scenes {', '.join(plays)}")

    with subprocess.Popen(arguments.puppet, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as puppet:
        stage = Stage(puppet)
        for name, play in plays.items():
            try:
                history = play(stage)
                broken = broken_rules(history)
            except (RuntimeError, BrokenPipeError) as error:
                history = stage.history
                broken = [str(error)]
            if broken or arguments.only:
                print(history, flush=True)
            if broken:
                puppet.kill()
                sys.exit("\n".join(f"WRONG with --only {name}: {text}" for text in broken))
    played = arguments.only or f"{len(SCENES)} scenes and {arguments.runs} seeds from {first_seed}"
    print(f"ok: {len(RULES)} rules hold for {played}")


if __name__ == "__main__":
    main()
