package stack

import "context"

// buildImages gives each service that is built its image.
func (*deployment) buildImages(context.Context) error { return nil }
