"""The same mesh with the AWS double in the place of moto, for the faults that moto lacks."""

import json
import os
import pathlib
import sys
import types

from harness import BINARIES, NEW, OLD, REGIONS, Harness

sys.path.append(str(pathlib.Path(__file__).resolve().parents[1] / "boto3"))
os.environ.setdefault("MESH_DOUBLE", str(BINARIES / "mesh-double"))

import double  # noqa: E402
import new_region  # noqa: E402, F401


class DoubleHarness(Harness):
    """`names`: of queues and global tables for AWS Health events. The agents use the first."""

    def __init__(self, dir, names=(), agents=""):
        self.inboxes = names
        events = f'\n[aws_events]\nqueue = "{names[0]}"\ntable = "{names[0]}"\n' if names else ""
        super().__init__(dir, agents=events + agents)

    def start_aws(self):
        world = json.loads(double.WORLD.read_text())
        world["queues"] += [{"region": region, "name": name} for region in REGIONS for name in self.inboxes]
        world["dynamodb"] += [{"table": name, "regions": [OLD, NEW], "hash_key": "communicationId"} for name in self.inboxes]
        self.double = double.Double(self.dir, world)
        self.stops.append(self.double.stop)
        self.aws = self.double.aws
        self.names = types.SimpleNamespace(address=self.double.addresses["dns"])
