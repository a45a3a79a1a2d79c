package labels

// Definer is a service whose labels define or use the name of a middleware or a load balancer.
type Definer struct {
	// Stack is "" for a service outside any stack.
	Service, Stack string
}

// ChooseDefiners returns those of the services that define a name whose definition counts for the service from: from
// itself, or else those of its stack, or else all. So two copies of a Compose file do not meet, and a stack can still
// lend a name to others. If the chosen definitions differ, the name cannot be used.
//
// The edge and the safety checks both resolve names with it.
func ChooseDefiners[T any](all []T, from Definer, describe func(T) Definer) []T {
	var inStack []T
	for _, candidate := range all {
		switch d := describe(candidate); {
		case d.Service == from.Service:
			return []T{candidate}
		case d.Stack == from.Stack && d.Stack != "":
			inStack = append(inStack, candidate)
		}
	}

	if len(inStack) > 0 {
		return inStack
	}
	return all
}
