// Package rowfilterpb translates row filters between package authz and protobuf, for the native API and for replicas.
// This package is not part of the supported API and may change in any version.
package rowfilterpb

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/pemba-authz/pemba/authz"
	"github.com/pemba-authz/pemba/graph"
	"github.com/pemba-authz/pemba/graph/predicate"
	pb "github.com/pemba-authz/pemba/proto/pemba/v1"
)

// Request translates the fields of m that need no validation. The caller must add the subject, the context, the contextual
// tuples and the consistency.
func Request(m *pb.GetRowFilterRequest) authz.RowFilterRequest {
	r := authz.RowFilterRequest{
		Type:                m.GetType(),
		Permission:          m.GetPermission(),
		ContextualRelations: m.GetContextualRelations(),
		Columns:             m.GetColumns(),
		MaxValues:           int(m.GetMaxValues()),
	}
	if within := m.GetWithin(); within != nil {
		r.Within = &graph.ColumnValues{Column: within.GetColumn(), IDs: within.GetIds()}
	}
	return r
}

// Response translates f to protobuf. The result shares its ID slices with f.
func Response(f *authz.RowFilter) *pb.GetRowFilterResponse {
	return &pb.GetRowFilterResponse{
		Filter:           node(f.Predicate),
		Fallback:         f.Fallback != "",
		Message:          f.Fallback,
		MissingContext:   f.Missing,
		ConsistencyToken: f.Token,
		DecisionTime:     timestamppb.New(time.Unix(0, f.Time)),
	}
}

func node(p predicate.Predicate) *pb.RowFilter {
	values := &pb.ColumnValues{Column: p.Column, Ids: p.IDs}
	operands := &pb.RowFilterOperands{}
	for _, operand := range p.Operands {
		operands.Operands = append(operands.Operands, node(operand))
	}
	m := &pb.RowFilter{}
	switch p.Op {
	case predicate.Or:
		m.Node = &pb.RowFilter_AnyOf{AnyOf: operands}
	case predicate.And:
		m.Node = &pb.RowFilter_AllOf{AllOf: operands}
	case predicate.In:
		m.Node = &pb.RowFilter_IsIn{IsIn: values}
	case predicate.NotIn:
		m.Node = &pb.RowFilter_NotIn{NotIn: values}
	}
	return m
}
