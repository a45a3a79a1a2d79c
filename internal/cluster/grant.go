package cluster

import (
	"fmt"
	"slices"
	"strings"
)

// Role is a set of rights in the console. Package roles defines them.
type Role string

// The roles. Each includes those before it.
const (
	RoleViewer   Role = "viewer"
	RoleOperator Role = "operator"
	RoleAdmin    Role = "admin"
)

// RolePreviewer is that of an operator in a stack's previews, and none in the stack.
const RolePreviewer Role = "previewer"

// RoleVisitor passes the sign-in before a stack's sites, as every other role does, and may do nothing else.
const RoleVisitor Role = "visitor"

// Grant gives a role for all stacks or some. Its form is ROLE, ROLE:STACK or ROLE:PREFIX*.
type Grant string

const (
	maxGrants      = 100
	maxStackLength = 63
	nameCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_."
)

// Role returns the role that g gives.
func (g Grant) Role() Role {
	role, _, _ := strings.Cut(string(g), ":")
	return Role(role)
}

// Covers reports whether g applies to the stack. Only a grant for all stacks covers "", which is no stack.
func (g Grant) Covers(stack string) bool {
	_, pattern, limited := strings.Cut(string(g), ":")
	prefix, wildcard := strings.CutSuffix(pattern, "*")
	return !limited || stack != "" && (stack == pattern || wildcard && strings.HasPrefix(stack, prefix))
}

// ParseGrants parses grants, of which each text may hold several between commas or spaces. The result is sorted.
func ParseGrants(texts ...string) ([]Grant, error) {
	grants := []Grant{}
	for text := range strings.FieldsSeq(strings.ReplaceAll(strings.Join(texts, " "), ",", " ")) {
		g, err := parseGrant(text)
		if err != nil {
			return nil, err
		}

		grants = append(grants, g)
	}
	if len(grants) > maxGrants {
		return nil, invalidArgument("%d roles, at most %d: use a prefix, as in operator:shop-*", len(grants), maxGrants)
	}

	slices.Sort(grants)
	return slices.Compact(grants), nil
}

// OperatorOf returns the grant of a stack's operators. stack may be a prefix with a star, and is not checked.
func OperatorOf(stack string) Grant { return Grant(string(RoleOperator) + ":" + stack) }

// FormatGrants returns text that [ParseGrants] accepts.
func FormatGrants(grants []Grant) string { return strings.Trim(fmt.Sprint(grants), "[]") }

func parseGrant(text string) (Grant, error) {
	name, pattern, limited := strings.Cut(text, ":")
	role := Role(strings.ToLower(name))
	prefix := strings.TrimSuffix(pattern, "*")

	switch {
	case !slices.Contains([]Role{RoleViewer, RoleOperator, RoleAdmin, RolePreviewer, RoleVisitor}, role):
		return "", invalidArgument("invalid role %q: use viewer, operator or admin, or ROLE:STACK", text)
	case !limited || pattern == "*":
		return Grant(role), nil
	case role == RoleAdmin:
		return "", invalidArgument("invalid role %q: an admin controls the whole swarm; use operator:STACK", text)
	case prefix == "" || len(prefix) > maxStackLength || strings.Trim(prefix, nameCharacters) != "":
		return "", invalidArgument("invalid role %q: after the colon, give a stack, or a prefix such as shop-*", text)
	}

	return Grant(string(role) + ":" + pattern), nil
}
