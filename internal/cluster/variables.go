package cluster

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/moby/moby/api/types/swarm"
)

// KindVariables holds the variables and generated secrets that the swarm stores for a stack.
const KindVariables Kind = "variables"

// DotEnv is the [VariableID.File] of the variables that fill in the placeholders of a Compose file.
const DotEnv = ".env"

// The limits of one stack's variables. A change and its undo must fit into one log entry, beside a deploy.
const (
	MaxVariables     = 500
	MaxVariablesSize = 64 << 10 // bytes of all names, paths, values and templates
	maxVariableFiles = 50
	maxVariableName  = 200 // bytes of a name or a path
)

// Variables is the record of a stack's stored variables. It can exist before the stack's first deploy, and outlives
// `stack rm`. No node receives it.
type Variables struct {
	swarm.Meta
	StateVersion uint64 `json:",omitempty"`

	Stack string
	// ForPreviews means that the stack's previews get these variables, and the stack itself does not.
	ForPreviews bool `json:",omitempty"`
	VariableSet
	// Secrets holds the values of the secrets with `x-generate`, by full name, for a deploy after `stack rm`.
	Secrets map[string][]byte `json:",omitempty"`
	// Undo is set while a revision that has changed variables is rolling out.
	Undo *VariablesUndo `json:",omitempty"`
	// Unaccepted lists the variables that no admin has accepted.
	Unaccepted Unaccepted `json:",omitempty"`
	// KnowsAuthors is false in a record of 0.5.0, whose Unaccepted package migrate fills in.
	KnowsAuthors bool `json:",omitempty"`
}

// VariablesKey returns the key of a [Variables] record.
func VariablesKey(stack string, forPreviews bool) string {
	if forPreviews {
		return "previews/" + stack
	}
	return "stack/" + stack
}

func (*Variables) Kind() Kind                      { return KindVariables }
func (v *Variables) Key() string                   { return VariablesKey(v.Stack, v.ForPreviews) }
func (v *Variables) GetMeta() *swarm.Meta          { return &v.Meta }
func (v *Variables) GetStateVersion() *uint64      { return &v.StateVersion }
func (v *Variables) Clone() Object                 { return deepCopy(v) }
func (v *Variables) Subject() (name, stack string) { return v.Stack, v.Stack }

// MergeState does nothing, because the record has no state part.
func (*Variables) MergeState(Object) {}

// String describes the record without revealing a value.
func (v *Variables) String() string { return "variables " + v.Key() }

// GoString keeps the values out of %#v.
func (v *Variables) GoString() string { return v.String() }

// VariableSet is one version of a stack's variables.
type VariableSet struct {
	// Number counts the changes.
	Number uint64 `json:",omitempty"`
	// Variables is sorted by file and name.
	Variables []Variable `json:",omitempty"`
	// Files lists the env files that the set replaces. A file stays listed after its last variable is removed.
	Files []string `json:",omitempty"`
}

// VariableID identifies a variable of a stack. Two env files may give one name different values.
type VariableID struct {
	// File is [DotEnv], or the path of an `env_file` from the folder of the first Compose file, with slashes.
	File string
	Name string
}

// String returns the name, and the file unless that is [DotEnv].
func (id VariableID) String() string {
	if id.File == DotEnv {
		return id.Name
	}
	return fmt.Sprintf("%s (%s)", id.Name, id.File)
}

// Compare orders variables by file and name.
func (id VariableID) Compare(other VariableID) int {
	return cmp.Or(cmp.Compare(id.File, other.File), cmp.Compare(id.Name, other.Name))
}

// Variable is a stored variable.
type Variable struct {
	VariableID
	Value string `json:",omitempty"`
	// Template, if set, makes Value follow other variables. It is as confidential as Value.
	Template *VariableTemplate `json:",omitempty"`
	// ChangedIn is the [VariableSet.Number] that gave it this value or template.
	ChangedIn uint64
	ChangedBy string    `json:",omitempty"`
	ChangedAt time.Time `json:"ChangedAt,omitzero"`
}

// VariablesUndo lets an automatic rollback take back the variables that its revision has changed.
type VariablesUndo struct {
	// Revision is the [Outcome.ID], and Number the [VariableSet.Number] that the revision has made.
	Revision string
	Number   uint64
	// Before holds the variables that the revision has replaced or removed.
	Before []Variable `json:",omitempty"`
	// Unaccepted is [Variables.Unaccepted] before the revision.
	Unaccepted Unaccepted `json:",omitempty"`
}

// VariableChange asks for a change of a [VariableSet].
type VariableChange struct {
	// File is the [VariableID.File] of all names below. If it is empty, see [VariableSet.Resolve].
	File string            `json:",omitempty"`
	Set  map[string]string `json:",omitempty"`
	// Templates gives variables of Set a template, from which the swarm makes their values. The others are literal.
	Templates map[string]*VariableTemplate `json:",omitempty"`
	// Generate names variables that get a random value, unless they exist.
	Generate []string `json:",omitempty"`
	Remove   []string `json:",omitempty"`
	// Dependents lists the other variables whose values change, because they refer to those above. A submission must
	// list them, which shows that its specs have their new values.
	Dependents []VariableID `json:",omitempty"`
	// Accepts replaces all of the above with an admin's acceptance of the operators' variables, by their fingerprint.
	Accepts string `json:",omitempty"`
}

// VariableUse records how a revision's files were read, so that they can be read again with other values.
type VariableUse struct {
	// Number is the [VariableSet.Number] that the deploy has read.
	Number uint64 `json:",omitempty"`
	// Stored lists the variables that had the swarm's value, with those that they refer to. Local lists those whose
	// value only the client had.
	Stored []VariableID `json:",omitempty"`
	Local  []VariableID `json:",omitempty"`
	// Unset names the placeholders that had no value, and EnvFiles the paths of the `env_file` entries.
	Unset    []string `json:",omitempty"`
	EnvFiles []string `json:",omitempty"`
	// Committed holds the env files that a Git deployment has read from its commit. Those named in GivenFiles came from
	// --env-file.
	Committed  []File   `json:",omitempty"`
	GivenFiles []string `json:",omitempty"`
	// Images holds the variables that have chosen an image, with those that they refer to.
	Images []ImageVariable `json:",omitempty"`
	// CommitID is the value of ${SHOAL_COMMIT}, if the files use it.
	CommitID string `json:",omitempty"`

	// Profiles and Replicas are the deploy's --profile and --scale.
	Profiles []string          `json:",omitempty"`
	Replicas map[string]uint64 `json:",omitempty"`
	// IsPartial means that the deploy named some services, so the others may come from earlier files.
	IsPartial bool `json:",omitempty"`

	// FilesBy is the author of the files, and of the options above. The swarm sets it, and ignores it in a request.
	FilesBy *InputAuthor `json:",omitempty"`
}

// Find returns a variable, and whether the set has it.
func (s VariableSet) Find(id VariableID) (Variable, bool) {
	for _, v := range s.Variables {
		if v.VariableID == id {
			return v, true
		}
	}
	return Variable{}, false
}

// search returns the position that a variable has or would get.
func (s VariableSet) search(id VariableID) (i int, exists bool) {
	return slices.BinarySearchFunc(s.Variables, id, Variable.Compare)
}

// Resolve returns the variable that a user means by a name. Without a file, that is the one of [DotEnv], unless only
// another file has the name.
func (s VariableSet) Resolve(file, name string) (VariableID, error) {
	if file != "" {
		return VariableID{File: file, Name: name}, nil
	}

	var files []string
	for _, v := range s.Variables {
		if v.Name == name {
			files = append(files, v.File)
		}
	}

	switch len(files) {
	case 0:
		return VariableID{File: DotEnv, Name: name}, nil
	case 1:
		return VariableID{File: files[0], Name: name}, nil
	}
	return VariableID{}, invalidArgument("variable %s is stored for several files (%s): choose one with --for",
		name, strings.Join(files, ", "))
}

// Apply returns the set after a change by somebody. The variables that refer to a changed one are changed too. If
// nothing differs, the number stays. No error quotes a value.
func (s VariableSet) Apply(change VariableChange, by string, at time.Time) (VariableSet, error) {
	if err := change.validate(); err != nil {
		return s, err
	}

	next := s.startChange()
	for _, name := range change.Names() {
		id, err := s.Resolve(change.File, name)
		if err != nil {
			return s, err
		}

		old, exists := s.Find(id)
		value, isSet := change.Set[name]
		v := Variable{VariableID: id, Value: value, Template: change.Templates[name]}
		v.ChangedIn, v.ChangedBy, v.ChangedAt = next.Number, by, at

		isRemoved := slices.Contains(change.Remove, name)
		switch {
		case isRemoved && !exists:
			return s, invalidArgument("variable %s is not stored: see 'shoal env ls'", id)
		case isRemoved:
			next.remove(id)
		case isSet && (!exists || !v.hasSameContent(old)):
			next.put(v)
		case !exists:
			v.Value = GenerateValue()
			next.put(v)
		}
	}

	if change.File != "" { // an imported file may be empty
		next.addFile(change.File)
	}
	if err := next.finishChange(s, by, at); err != nil {
		return s, err
	}
	if slices.Equal(next.Variables, s.Variables) && slices.Equal(next.Files, s.Files) {
		return s, nil
	}
	return next, nil
}

// startChange returns a copy of the set with the next number.
func (s VariableSet) startChange() VariableSet {
	return VariableSet{Number: s.Number + 1, Variables: slices.Clone(s.Variables), Files: slices.Clone(s.Files)}
}

// finishChange expands the templates of a set that was made from before, and checks its limits.
func (s *VariableSet) finishChange(before VariableSet, by string, at time.Time) error {
	if err := s.checkSize(); err != nil { // this bounds the work below
		return err
	}
	if err := s.expand(before, by, at); err != nil {
		return err
	}
	return s.checkSize()
}

// Revert returns the set without the changes of a revision. A variable that was changed again since then stays.
func (s VariableSet) Revert(undo VariablesUndo) VariableSet {
	next := VariableSet{Number: s.Number + 1, Files: slices.Clone(s.Files)}
	for _, v := range s.Variables {
		if v.ChangedIn != undo.Number {
			next.put(v)
		}
	}

	for _, v := range undo.Before {
		if _, isNewer := next.Find(v.VariableID); !isNewer {
			next.put(v)
		}
	}

	// A variable that stays may refer to one that has gone back, or the reverse. A rollback cannot be refused, so if a
	// template no longer expands, all variables keep their last values.
	expanded := next
	expanded.Variables = slices.Clone(next.Variables)
	if expanded.finishChange(VariableSet{}, "", time.Time{}) != nil {
		return next
	}
	return expanded
}

// ChangedSince returns the variables that may give a revision's files other values than the revision had.
func (s VariableSet) ChangedSince(use VariableUse) (changed []VariableID) {
	for _, v := range s.Variables {
		hadValue := slices.Contains(use.Stored, v.VariableID) || slices.Contains(use.Local, v.VariableID)
		wasUnset := v.File == DotEnv && slices.Contains(use.Unset, v.Name)
		isUsed := hadValue || wasUnset || slices.Contains(use.EnvFiles, v.File)
		if isUsed && v.ChangedIn > use.Number {
			changed = append(changed, v.VariableID)
		}
	}

	for _, id := range use.Stored {
		if _, exists := s.Find(id); !exists {
			changed = append(changed, id)
		}
	}

	// A rollback stores an earlier value as a new change.
	return slices.DeleteFunc(changed, func(id VariableID) bool {
		had, choosesImage := use.FindImageVariable(id)
		return choosesImage && s.Matches(had)
	})
}

func (s *VariableSet) put(v Variable) {
	s.remove(v.VariableID)
	i, _ := s.search(v.VariableID)
	s.Variables = slices.Insert(s.Variables, i, v)
	s.addFile(v.File)
}

func (s *VariableSet) remove(id VariableID) {
	s.Variables = slices.DeleteFunc(s.Variables, func(v Variable) bool { return v.VariableID == id })
}

func (s *VariableSet) addFile(file string) {
	if i, isListed := slices.BinarySearch(s.Files, file); !isListed {
		s.Files = slices.Insert(s.Files, i, file)
	}
}

func (s VariableSet) checkSize() error {
	size := 0
	for _, v := range s.Variables {
		size += len(v.File) + len(v.Name) + len(v.Value) + v.Template.size()
	}

	if len(s.Files) > maxVariableFiles {
		return invalidArgument("a stack can store variables for %d env files: merge some files", maxVariableFiles)
	}
	return CheckVariableLimits(len(s.Variables), size)
}

// CheckVariableLimits returns an error if a stack cannot store that many variables, or that many bytes.
func CheckVariableLimits(count, size int) error {
	switch {
	case count > MaxVariables:
		return invalidArgument("a stack can store %d variables, not %d: move some into a config", MaxVariables, count)
	case size > MaxVariablesSize:
		return invalidArgument("the variables would take %d bytes, and a stack can store %d KiB:\n"+
			"move long values into secrets or configs", size, MaxVariablesSize>>10)
	}
	return nil
}

// Names returns the sorted names of the variables that the change mentions.
func (c VariableChange) Names() []string {
	names := slices.Concat(c.Generate, c.Remove)
	for name := range c.Set {
		names = append(names, name)
	}

	slices.Sort(names)
	return names
}

// AffectedNames returns [VariableChange.Names], followed by the names of the dependents.
func (c VariableChange) AffectedNames() []string {
	names := c.Names()
	for _, id := range c.Dependents {
		names = append(names, id.Name)
	}
	return names
}

// storedVariableName matches the printable names that an env file can have. With `format: raw`, that includes Db:Name.
var storedVariableName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`^[^=\pC\pZ\x{FFFD}]+$`)
})

func (c VariableChange) validate() error {
	isPlainPath := c.File == path.Clean(c.File) && !strings.ContainsFunc(c.File, unicode.IsControl)
	if c.File != "" && (!isPlainPath || len(c.File) > maxVariableName) {
		return invalidArgument("invalid path %.70q of an env file: write it like config/web.env", c.File)
	}

	names := c.Names()
	if err := CheckVariableLimits(len(names), 0); err != nil {
		return err
	}
	for name := range c.Templates {
		if _, isSet := c.Set[name]; !isSet {
			return invalidArgument("variable %.40q has a template, but is not in Set: add it there", name)
		}
	}

	for i, name := range names {
		switch {
		case !storedVariableName().MatchString(name) || len(name) > maxVariableName:
			start, _, _ := strings.Cut(name, "=") // the rest would be a value
			return invalidArgument("invalid variable name %.40q: use only letters, digits and _", start)
		case i > 0 && name == names[i-1]:
			return invalidArgument("variable %s is given twice: give it once", name)
		}

		if err := checkVariableValue(name, c.Set[name]); err != nil {
			return err
		}
	}
	return nil
}

func checkVariableValue(name, value string) error {
	if !utf8.ValidString(value) || strings.ContainsRune(value, 0) {
		return invalidArgument("the value of %s is not UTF-8 text: convert it, or use a secret", name)
	}
	return nil
}

// GenerateValue returns a random password of 64 hexadecimal digits. Some programs want a key of that form, and it needs
// no quoting in a URL or a shell.
func GenerateValue() string {
	random := make([]byte, 32)
	_, _ = rand.Read(random) // it never fails
	return hex.EncodeToString(random)
}
