package credential

// A hidden wraps a secret in a function so that fmt cannot print it, with any verb or inside any
// struct. A String method or a pointer would not be enough: fmt ignores the methods of unexported
// fields, and it follows pointers when the verb does not match. But fmt never calls a function value.
type hidden[T any] func() T

func hide[T any](v T) hidden[T] { return func() T { return v } }
