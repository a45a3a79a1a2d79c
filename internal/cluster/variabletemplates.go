package cluster

import (
	"reflect"
	"slices"
	"strings"
	"time"
)

// referenceOverhead is what a reference, and each of its files, counts towards [MaxVariablesSize] besides its text.
const referenceOverhead = 8

// VariableTemplate is a value as its env file wrote it, with references to other variables.
type VariableTemplate struct {
	// Text has Compose's syntax, as in postgres://app:${DB_PASSWORD}@db/app. A plain $ is written $$.
	Text string
	// References says where the names in Text get their values. Any other name is unset.
	References []VariableReference `json:",omitempty"`
}

// VariableReference is a name in a [VariableTemplate]. It never means a variable of a deployer's shell or files.
type VariableReference struct {
	Name string
	// Files lists the env files whose stored variable of that name is meant. The first file that has one counts.
	Files []string `json:",omitempty"`
	// Fallback is the value that the import found outside the swarm. It is dropped once one of Files has the name.
	Fallback *string `json:",omitempty"`
}

// size returns the bytes that the template counts towards [MaxVariablesSize]. t may be nil.
func (t *VariableTemplate) size() int {
	if t == nil {
		return 0
	}

	size := len(t.Text)
	for _, r := range t.References {
		size += len(r.Name) + referenceOverhead
		for _, file := range r.Files {
			size += len(file) + referenceOverhead
		}
		if r.Fallback != nil {
			size += len(*r.Fallback)
		}
	}
	return size
}

// HasTemplates reports whether a variable of the set has a [Variable.Template].
func (s VariableSet) HasTemplates() bool {
	return slices.ContainsFunc(s.Variables, func(v Variable) bool { return v.Template != nil })
}

// findSource returns the stored variable that a reference means, and whether there is one.
func (s VariableSet) findSource(r VariableReference) (Variable, bool) {
	for _, file := range r.Files {
		if v, exists := s.Find(VariableID{File: file, Name: r.Name}); exists {
			return v, true
		}
	}
	return Variable{}, false
}

// WithSources returns ids, followed by the stored variables that their values are made of, directly or not.
func (s VariableSet) WithSources(ids []VariableID) []VariableID {
	all := slices.Clone(ids)
	for i := 0; i < len(all); i++ {
		v, _ := s.Find(all[i])
		if v.Template == nil {
			continue
		}

		for _, r := range v.Template.References {
			if source, exists := s.findSource(r); exists && !slices.Contains(all, source.VariableID) {
				all = append(all, source.VariableID)
			}
		}
	}
	return all
}

// WithReferrers returns ids, followed by the variables whose templates may refer to them, directly or not. The
// variables of ids need not exist.
func (s VariableSet) WithReferrers(ids []VariableID) []VariableID {
	all := slices.Clone(ids)
	for i := 0; i < len(all); i++ {
		for _, v := range s.Variables {
			if v.Template.findReference(all[i]) != nil && !slices.Contains(all, v.VariableID) {
				all = append(all, v.VariableID)
			}
		}
	}
	return all
}

// HasFallback reports whether storing a variable would replace a [VariableReference.Fallback].
func (s VariableSet) HasFallback(id VariableID) bool {
	return slices.ContainsFunc(s.Variables, func(v Variable) bool {
		r := v.Template.findReference(id)
		return r != nil && r.Fallback != nil
	})
}

// findReference returns the reference that may mean a variable, or nil. t may be nil.
func (t *VariableTemplate) findReference(id VariableID) *VariableReference {
	if t == nil {
		return nil
	}

	for i, r := range t.References {
		if r.Name == id.Name && slices.Contains(r.Files, id.File) {
			return &t.References[i]
		}
	}
	return nil
}

// ListDependents returns the variables that a change does not name, and that have other values in its result next.
func (s VariableSet) ListDependents(change VariableChange, next VariableSet) (dependents []VariableID) {
	names := change.Names()
	for _, v := range next.Variables {
		meant, _ := s.Resolve(change.File, v.Name) // next exists, so all names of the change are resolved
		isNamed := meant == v.VariableID && slices.Contains(names, v.Name)
		if old, existed := s.Find(v.VariableID); existed && !isNamed && old.Value != v.Value {
			dependents = append(dependents, v.VariableID)
		}
	}
	return dependents
}

// hasSameContent reports whether two variables have the same value, and get it in the same way.
func (v Variable) hasSameContent(other Variable) bool {
	return v.Value == other.Value && reflect.DeepEqual(v.Template, other.Template)
}

// expander gives the variables of a set the values of their templates, each after those that it refers to.
type expander struct {
	set *VariableSet
	// before is the set without the change. A variable that gets a new value is marked with by and at.
	before VariableSet
	by     string
	at     time.Time

	isDone map[VariableID]bool
	path   []VariableID // the variables that wait for a value, outermost first
}

// expand gives each variable with a template its current value, as part of the change that has made s from before.
func (s *VariableSet) expand(before VariableSet, by string, at time.Time) error {
	e := expander{
		set:    s,
		before: before,
		by:     by,
		at:     at,
		isDone: map[VariableID]bool{},
	}
	for _, v := range s.Variables {
		if _, err := e.expandVariable(v.VariableID); err != nil {
			return err
		}
	}
	return nil
}

func (e *expander) expandVariable(id VariableID) (value string, err error) {
	i, _ := e.set.search(id)
	v := &e.set.Variables[i]
	if v.Template == nil || e.isDone[id] {
		return v.Value, nil
	}
	if start := slices.Index(e.path, id); start >= 0 {
		return "", errVariableCycle(e.path[start:])
	}

	e.path = append(e.path, id)
	next := *v
	next.Template, next.Value, err = e.expandTemplate(*v)
	if err != nil {
		return "", err
	}
	e.path, e.isDone[id] = e.path[:len(e.path)-1], true

	// An import that repeats what is stored changes nothing, whichever values its client has sent.
	if old, existed := e.before.Find(id); existed && old.hasSameContent(next) {
		*v = old
	} else if !v.hasSameContent(next) {
		next.ChangedIn, next.ChangedBy, next.ChangedAt = e.set.Number, e.by, e.at
		*v = next
	}
	return v.Value, nil
}

// expandTemplate returns a variable's template without the fallbacks that it no longer needs, and its value.
func (e *expander) expandTemplate(v Variable) (*VariableTemplate, string, error) {
	template := &VariableTemplate{Text: v.Template.Text} // other snapshots share the old one
	values, wasStored := map[string]string{}, map[string]bool{}
	for _, r := range v.Template.References {
		_, wasStored[r.Name] = e.before.findSource(r)
		if source, isStored := e.set.findSource(r); isStored {
			value, err := e.expandVariable(source.VariableID)
			if err != nil {
				return nil, "", err
			}
			values[r.Name], r.Fallback = value, nil
		} else if r.Fallback != nil {
			values[r.Name] = *r.Fallback
		}
		template.References = append(template.References, r)
	}

	value, unset, err := Interpolate(template.Text, func(name string) (string, bool) {
		value, isSet := values[name]
		return value, isSet
	})
	if err != nil {
		return nil, "", invalidArgument("variable %s cannot get its value, because %v:\n"+
			"change it with 'shoal env set'", v.VariableID, err)
	}

	if i := slices.IndexFunc(unset, func(name string) bool { return wasStored[name] }); i >= 0 {
		return nil, "", invalidArgument("variable %s still refers to %s:\n"+
			"remove both, or first give %s another value", v.VariableID, unset[i], v.Name)
	}
	return template, value, checkVariableValue(v.Name, value)
}

func errVariableCycle(cycle []VariableID) error {
	var names []string
	for _, id := range cycle {
		names = append(names, id.String())
	}
	return invalidArgument("variables refer to each other (%s -> %s):\ngive one of them a plain value",
		strings.Join(names, " -> "), names[0])
}

// Restore returns the set with the earlier values of some variables, as one change by somebody. A restored variable
// keeps its template, unless that would now give it another value.
func (s VariableSet) Restore(saved []Variable, by string, at time.Time) (VariableSet, error) {
	saved = slices.Clone(saved)
	for {
		next := s.startChange()
		for _, v := range saved {
			v.ChangedIn, v.ChangedBy, v.ChangedAt = next.Number, by, at
			next.put(v)
		}

		err := next.finishChange(s, by, at)
		i := slices.IndexFunc(saved, func(v Variable) bool {
			now, _ := next.Find(v.VariableID)
			return v.Template != nil && (err != nil || now.Value != v.Value)
		})
		if i < 0 {
			return next, err
		}
		saved[i].Template = nil
	}
}

// UndoTo returns what [VariableSet.Revert] needs to take back the change that has made s from old.
func (s VariableSet) UndoTo(old VariableSet) *VariablesUndo {
	undo := &VariablesUndo{Number: s.Number}
	for _, v := range old.Variables {
		if now, _ := s.Find(v.VariableID); now.ChangedIn != v.ChangedIn {
			undo.Before = append(undo.Before, v)
		}
	}
	return undo
}
