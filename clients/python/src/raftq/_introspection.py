"""Reads signatures and annotations without requiring every annotation to be valid at run time.

Since Python 3.14, reading one annotation evaluates all annotations of its owner. A name that exists only for type checkers
would then raise `NameError`, so these functions return such a name as a forward reference.
"""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Mapping
from typing import Any

if sys.version_info >= (3, 14):
    import annotationlib


def signature(function: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
    """Like `inspect.signature`."""
    if sys.version_info >= (3, 14):
        return inspect.signature(function, follow_wrapped=follow_wrapped, annotation_format=annotationlib.Format.FORWARDREF)
    return inspect.signature(function, follow_wrapped=follow_wrapped)


def own_annotations(kind: type) -> Mapping[str, Any]:
    """Returns the annotations of a class without those of its bases. A `TypedDict` owns those of its bases too."""
    if sys.version_info >= (3, 14):
        return annotationlib.get_annotations(kind, format=annotationlib.Format.FORWARDREF)
    annotations: Mapping[str, Any] = vars(kind).get("__annotations__", {})
    return annotations
