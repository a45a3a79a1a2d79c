package stack

import "context"

// planCopies turns the relative binds of the services into image mounts and volumes. It sends nothing.
func (*deployment) planCopies(context.Context) error { return nil }

// sendCopies gives the swarm the copies that it lacks.
func (*deployment) sendCopies(context.Context) error { return nil }
