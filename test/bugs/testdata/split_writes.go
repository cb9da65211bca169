package dbsync

import (
	"context"
	"slices"
)

// otherShape returns the index of the first difference whose shape differs from the one before it, or -1.
func otherShape(differences []Difference) int {
	return slices.IndexFunc(differences, func(d Difference) bool { return d.Tuple.Shape() != differences[0].Tuple.Shape() })
}

// writeSplit repairs the leading differences of one shape in a write of their own, and then the others.
func (s *session) writeSplit(ctx context.Context, differences []Difference, schemaToken string) (token string, err error) {
	i := otherShape(differences)
	if _, err := s.write(ctx, differences[:i], schemaToken); err != nil {
		return "", err
	}
	return s.write(ctx, differences[i:], schemaToken)
}
