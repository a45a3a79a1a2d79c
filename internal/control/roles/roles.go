// Package roles decides who may do what to which stack, and carries a request's [Person] between managers.
//
// Code that shows something asks [Person.May]. Changes need no check by their callers: package control passes each
// record that a transaction writes to [Person.CheckChange]. That includes the fence, which keeps an operator from
// reaching the hosts or other stacks. The fence is an allow list, so new fields, labels and kinds of record are closed.
package roles

import (
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/errdefs"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// Action is something that a role may allow. Its value completes "anna may not …".
type Action string

// The actions.
const (
	Visit      Action = "visit"             // pass the sign-in before a site
	See        Action = "see"               // services, tasks, graphs, logs, activity and alerts
	SeeValues  Action = "see the values of" // variables, arguments, labels, configs and Compose files
	Operate    Action = "operate"           // scale, restart, run, remove, silence, rotate, show a diff
	Deploy     Action = "change"            // deploy, change an image, roll back, open a shell
	Administer Action = "administer"        // nodes, alert rules, receivers, people and settings
)

// allowedTo returns the roles that allow the action, the weakest first.
func (a Action) allowedTo() []cluster.Role {
	switch a {
	case Visit:
		return []cluster.Role{cluster.RoleVisitor, cluster.RoleViewer, cluster.RoleOperator, cluster.RoleAdmin}
	case See:
		return []cluster.Role{cluster.RoleViewer, cluster.RoleOperator, cluster.RoleAdmin}
	case SeeValues, Operate, Deploy:
		return []cluster.Role{cluster.RoleOperator, cluster.RoleAdmin}
	}
	return []cluster.Role{cluster.RoleAdmin}
}

// Person is the author of a request. The zero value may do nothing.
type Person struct {
	Name string
	// Via is how the person was identified: "socket", "certificate", "tcp", "password" or "OIDC".
	Via    string
	Grants []cluster.Grant

	// Records tells which stacks are previews, and of which. Whoever makes a person who is no admin must set it.
	Records func() *store.Snapshot `json:"-"`
	// Pruned holds the services that the person's deploy has removed before it checks the new ones.
	Pruned []*swarm.ServiceSpec `json:"-"`
}

// String leaves the records out.
func (p Person) String() string { return fmt.Sprintf("{%s %s %v}", p.Name, p.Via, p.Grants) }

// Admin returns a person who may do everything, as every user of the Engine API may.
func Admin(name, via string) Person {
	return Person{Name: name, Via: via, Grants: []cluster.Grant{cluster.Grant(cluster.RoleAdmin)}}
}

// May reports whether p may do the action to the stack. "" stands for nodes and everything else outside stacks.
func (p Person) May(a Action, stack string) bool {
	allowed := a.allowedTo()

	var preview *cluster.Preview
	if strings.Contains(stack, "--") { // spares most calls the lookup
		preview = p.snapshot().Preview(stack)
	}

	return slices.ContainsFunc(p.Grants, func(g cluster.Grant) bool {
		return slices.Contains(allowed, roleIn(g, stack, preview))
	})
}

// Check returns a PermissionDenied error that names the missing role, unless [Person.May] is true.
func (p Person) Check(a Action, stack string) error {
	switch role := a.allowedTo()[0]; {
	case p.May(a, stack):
		return nil
	case role == cluster.RoleAdmin:
		return denied("%s may not %s the swarm: that requires the admin role", p.Name, a)
	case stack == "" && a == Deploy && p.onlyStack() != "":
		return denied("%s may not %s what belongs to no stack: name it %[3]s_… and give it the label %s=%[3]s, "+
			"or ask an admin for the role %[5]s", p.Name, a, p.onlyStack(), cluster.LabelStack, role)
	case stack == "":
		return denied("%s may not %s what belongs to no stack: ask an admin for the role %s", p.Name, a, role)
	default:
		return denied("%s may not %s stack %s: ask an admin for the role %s:%s", p.Name, a, stack, role, stack)
	}
}

// onlyStack returns the stack of a person whose one grant lets them deploy it, and otherwise "".
func (p Person) onlyStack() string {
	patterns := Person{Grants: p.Grants}.StackPatterns()
	if len(patterns) != 1 || strings.Contains(patterns[0], "*") || !p.May(Deploy, patterns[0]) {
		return ""
	}
	return patterns[0]
}

// StackPatterns returns the pattern of each grant, such as "shop-*", or "" for all stacks. A grant covers its pattern.
// The previews that p sees follow.
func (p Person) StackPatterns() (patterns []string) {
	for _, g := range p.Grants {
		_, pattern, _ := strings.Cut(string(g), ":")
		if g.Role() != cluster.RolePreviewer && g.Role() != cluster.RoleVisitor {
			patterns = append(patterns, pattern)
		}
	}

	previews, _ := p.Previews(See)
	return append(patterns, previews...)
}

// Scope returns a key for caches. People with the same key have the same rights.
func (p Person) Scope() string { return fmt.Sprint(p.Grants) }

func denied(format string, args ...any) error {
	return errdefs.ErrPermissionDenied.WithMessage(fmt.Sprintf(format, args...))
}
