"""The Python client for pemba. Client blocks, and AsyncClient has the same methods for asyncio."""

from ._blocking import Client
from ._client import AsyncClient
from ._columns import Column, ColumnType
from ._errors import Code, PembaError
from ._model import (
    Answer, AtLeast, BatchAnswer, Caveat, Change, Check, Consistency, Context, Decision, Deletion, Exactly, Explanation, Filter,
    Listed, ListPage, Object, ObjectQuery, Result, Revision, Subject, SubjectQuery, Tuple, WriteResult, is_valid_id,
)
from ._removal import KeptTuple, Removal
from ._rowfilter import RowFilter, Within
from .reasons import Reason

__all__ = [
    "Answer", "AsyncClient", "AtLeast", "BatchAnswer", "Caveat", "Change", "Check", "Client", "Code", "Consistency", "Context", "Decision",
    "Deletion", "Exactly", "Explanation", "Filter", "Listed", "ListPage", "Object", "ObjectQuery", "PembaError", "Reason", "Result", "Revision",
    "Subject", "SubjectQuery", "Tuple", "WriteResult", "is_valid_id",
    "KeptTuple", "Removal",
    "Column", "ColumnType", "RowFilter", "Within",
]
