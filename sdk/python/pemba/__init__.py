"""The Python client for pemba. Client blocks, and AsyncClient has the same methods for asyncio."""

from ._blocking import Client
from ._client import AsyncClient
from ._columns import Column, ColumnType
from ._errors import Code, PembaError
from ._model import (
    AtLeast, BatchCheckResponse, BatchCheckResult, Caveat, Change, Check, CheckResult, Consistency, Context, Decision, DeleteMatchingResult, Exactly,
    Explanation, Filter, ListPage, ListResult, Object, ObjectQuery, PermissionQuery, Result, Revision, Subject, SubjectQuery, Tuple, WriteResult, is_valid_id,
)
from ._removal import DeleteObjectResult, KeptTuple
from ._row_filter import RowFilter, Within
from .reasons import Reason

__all__ = [
    "AsyncClient", "AtLeast", "BatchCheckResponse", "BatchCheckResult", "Caveat", "Change", "Check", "CheckResult", "Client", "Code", "Column", "ColumnType",
    "Consistency", "Context", "Decision", "DeleteMatchingResult", "DeleteObjectResult", "Exactly", "Explanation", "Filter", "KeptTuple", "ListPage",
    "ListResult", "Object", "ObjectQuery", "PembaError", "PermissionQuery", "Reason", "Result", "Revision", "RowFilter", "Subject", "SubjectQuery", "Tuple",
    "Within", "WriteResult", "is_valid_id",
]
