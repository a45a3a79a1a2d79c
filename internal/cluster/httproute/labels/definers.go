package labels

import "strings"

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

// NameIn returns the name that the service has in a copy of its Compose file that is deployed as another stack.
func (d Definer) NameIn(stack string) string {
	return stack + "_" + strings.TrimPrefix(d.Service, d.Stack+"_")
}

// HasCopyOf reports whether the labels have a router of another service under the same name but with another rule, and
// get its load balancer from elsewhere too. In a service of the same name, that shows two copies of one Compose file,
// such as staging and production. Each is meant to use its own load balancer, even while that is missing.
//
// Copies with the same rule share their visitors anyway, as in a blue-green deployment. d may be nil.
func (d *Definitions) HasCopyOf(name string, r *Router) bool {
	if d == nil || d.Services[r.Service] != nil {
		return false
	}

	own := d.Routers[name]
	return own != nil && own.Service == r.Service && own.Rule != r.Rule
}
