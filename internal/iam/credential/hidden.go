package credential

// A hidden value cannot be printed by fmt, with any verb and inside any struct. fmt
// prints unexported fields without calling their methods, and follows pointers if
// the verb does not match, but it never calls functions.
type hidden[T any] func() T

func hide[T any](v T) hidden[T] { return func() T { return v } }
