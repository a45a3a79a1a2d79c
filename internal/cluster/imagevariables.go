package cluster

import (
	"slices"
	"time"
)

// ImageVariable is a variable that has chosen an image of a revision, as in app:${TAG}. It belongs to that release, so
// it gets this value again when the stack goes back.
type ImageVariable struct {
	VariableID
	Value    string            `json:",omitempty"`
	Template *VariableTemplate `json:",omitempty"`
	// IsUnset means that the file's default, or the env file of a commit, has chosen the image.
	IsUnset bool `json:",omitempty"`
	// Services has the full names of the services whose images it has chosen.
	Services []string `json:",omitempty"`
	// IsAccepted means that the value is an admin's. The swarm sets it, and ignores it in a request.
	IsAccepted bool `json:",omitempty"`
}

// FindImageVariable returns an entry of Images, and whether there is one.
func (use VariableUse) FindImageVariable(id VariableID) (ImageVariable, bool) {
	i := slices.IndexFunc(use.Images, func(v ImageVariable) bool { return v.VariableID == id })
	if i < 0 {
		return ImageVariable{}, false
	}
	return use.Images[i], true
}

// Matches reports whether the set gives a variable the value that it had.
func (s VariableSet) Matches(had ImageVariable) bool {
	v, exists := s.Find(had.VariableID)
	return exists != had.IsUnset && v.Value == had.Value
}

// ListImageChanges returns the image variables of a revision that a return to it must store.
func (s VariableSet) ListImageChanges(use VariableUse) []ImageVariable {
	return slices.DeleteFunc(slices.Clone(use.Images), func(had ImageVariable) bool {
		// A pipeline that passes the tag in its shell must not find it stored, unless a user has stored it before.
		v, _ := s.Find(had.VariableID)
		isStillLocal := slices.Contains(use.Local, had.VariableID) && v.ChangedIn <= use.Number
		return isStillLocal || s.Matches(had)
	})
}

// WithImageVariables returns the set with the values that some variables had, as one change by the given user.
func (s VariableSet) WithImageVariables(all []ImageVariable, by string, at time.Time) (VariableSet, error) {
	if len(all) == 0 {
		return s, nil
	}

	s.Variables = slices.Clone(s.Variables)
	var saved []Variable
	for _, had := range all {
		if had.IsUnset {
			s.remove(had.VariableID)
			continue
		}

		// A client has sent these with its revision.
		change := VariableChange{File: had.File, Set: map[string]string{had.Name: had.Value}}
		if err := change.validate(); err != nil {
			return s, err
		}
		saved = append(saved, Variable{VariableID: had.VariableID, Value: had.Value, Template: had.Template})
	}
	return s.Restore(saved, by, at)
}
