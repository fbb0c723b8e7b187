"""This version and 0.1.4 read each other's pickles, although the private modules have moved."""

import inspect
import pickle
import pickletools
from pathlib import Path

import waltz
from waltz.testing import Checks

# Version 0.1.4 has written this file, with `pickle.dumps(VALUES, protocol=2)`. Never regenerate it.
RELEASED = Path(__file__).with_name("values-0.1.4.pickle")

VALUES = [
    waltz.AppendedOnce(7, True),
    waltz.Decided("value", 7),
    waltz.Difference("orders", "id = 7", "cents", "25", "26", "a random value"),
    waltz.Draft("data", event="paid", write_locks=[waltz.Lock("account", 7)]),
    waltz.FailedJob("mail", 0, 7, "ada", 3, True, "refused"),
    waltz.Health(True, True, None, {0: waltz.PartitionHealth("ready", 7, 7, 0, None)}),
    waltz.ImportProgress(3, 2, 1),
    waltz.Position(7, "00000000000000b7"),
    waltz.RebuildProgress(1, 2, None, None, False, None, "half"),
    waltz.Row("ada", "data", partition=0),
    waltz.Timer("expire", "ada"),
    # Classes and functions are pickled by name.
    *[waltz.Attachments, waltz.Callbacks, waltz.Conflict, waltz.Database, waltz.Entity, waltz.Layouts],
    *[waltz.PerProcess, waltz.Repeated, waltz.SqlKeyStore, waltz.WorkerOptions, Checks],
    *[waltz.connect, waltz.connect_async, waltz.message],
]


def names_in(pickled: bytes) -> set[object]:
    return {argument for operation, argument, _ in pickletools.genops(pickled) if operation.name == "GLOBAL"}


def test_a_pickle_of_0_1_4_is_read() -> None:
    assert pickle.loads(RELEASED.read_bytes()) == VALUES


def test_a_new_pickle_names_the_modules_of_0_1_4() -> None:
    assert names_in(pickle.dumps(VALUES, protocol=2)) == names_in(RELEASED.read_bytes())


def test_tools_find_the_source_of_a_class_with_a_released_module_name() -> None:
    assert "class Draft:" in inspect.getsource(waltz.Draft)
