package cluster

import (
	"cmp"
	"fmt"
	"slices"
)

// This file has what the inputs of a deploy remember of their authors, so that an operator's input does not take
// effect with an admin's rights. See docs/internals/design/authorization.md.

// InputAuthor says who has written an input of deploys: a revision's files, a secret, a config or an image.
type InputAuthor struct {
	Name    string `json:",omitempty"`
	IsAdmin bool   `json:",omitempty"`
}

// UnacceptedVariable is a variable that an operator has stored or removed, and no admin since.
type UnacceptedVariable struct {
	VariableID
	By        string `json:",omitempty"`
	IsRemoved bool   `json:",omitempty"`
	// ReplacesAccepted means that it had an admin's value before. Only then is its removal remembered.
	ReplacesAccepted bool `json:",omitempty"`
}

// BuildInputs describes the unaccepted inputs that a stack had while an admin built one of its images.
type BuildInputs struct {
	// Names lists some of them, as in "variable BASE".
	Names string
	// Version identifies all of them and their content. It reveals no value.
	Version string
}

// Describe says in two lines who has changed the variable, and how an admin accepts that. It shows no value.
func (v UnacceptedVariable) Describe(stack string) string {
	who, flags := cmp.Or(v.By, "an unknown user"), "--no-deploy -p "+stack
	if v.File != DotEnv {
		flags += fmt.Sprintf(" --for %q", v.File)
	}

	if v.IsRemoved {
		return fmt.Sprintf("%s has removed %s. To accept that, repeat it:\n  shoal env rm %s %s",
			who, v.VariableID, flags, v.Name)
	}
	return fmt.Sprintf("%s has stored %s. To accept its value, store it yourself:\n  shoal env set %s %s=VALUE",
		who, v.VariableID, flags, v.Name)
}

// Unaccepted lists variables, sorted by file and name. Its methods leave it unchanged.
type Unaccepted []UnacceptedVariable

// Find returns the entry of a variable, and whether there is one.
func (u Unaccepted) Find(id VariableID) (UnacceptedVariable, bool) {
	for _, v := range u {
		if v.VariableID == id {
			return v, true
		}
	}
	return UnacceptedVariable{}, false
}

// With returns the list with v as the entry of its variable.
func (u Unaccepted) With(v UnacceptedVariable) Unaccepted {
	u = u.Without(v.VariableID)
	i, _ := slices.BinarySearchFunc(u, v.VariableID, UnacceptedVariable.Compare)
	return slices.Insert(u, i, v)
}

// Without returns the list without the entry of a variable.
func (u Unaccepted) Without(id VariableID) (rest Unaccepted) {
	for _, v := range u {
		if v.VariableID != id {
			rest = append(rest, v)
		}
	}
	return rest
}

// SkipRemoved returns the change without the removals that an operator has made already. An admin accepts such a
// removal by repeating it, which [VariableSet.Apply] would refuse.
func (u Unaccepted) SkipRemoved(change VariableChange) VariableChange {
	change.Remove = slices.DeleteFunc(slices.Clone(change.Remove), func(name string) bool {
		v, _ := u.Find(VariableID{File: cmp.Or(change.File, DotEnv), Name: name})
		return v.IsRemoved
	})
	return change
}
