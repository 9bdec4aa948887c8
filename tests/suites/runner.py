"""Imports `../clients/run`, which starts servers. A normal import does not work, because its name does not end in .py."""

import importlib.machinery
import importlib.util
import pathlib


def load(program):
    loader = importlib.machinery.SourceFileLoader(f"{program.parent.name}_{program.name}", str(program))
    module = importlib.util.module_from_spec(importlib.util.spec_from_loader(loader.name, loader))
    loader.exec_module(module)
    return module


clients = load(pathlib.Path(__file__).resolve().parent.parent / "clients" / "run")
