"""Prints the public classes, functions and properties of the Python library without a docstring."""

import inspect

import pdoc.doc


def visit(parent: pdoc.doc.Namespace) -> None:
    for member in parent.own_members:
        if member.name.startswith("_") or member.kind == "module":
            continue
        # Like the fields of the other libraries, plain attributes are described by their class.
        is_property = isinstance(inspect.getattr_static(parent.obj, member.name, None), property)
        if not member.docstring and (member.kind != "variable" or is_property):
            print(member.fullname)
        if isinstance(member, pdoc.doc.Class):
            visit(member)


for name in "seqsvr", "seqsvr.asyncio", "seqsvr.mark":
    visit(pdoc.doc.Module.from_name(name))
