package history

import (
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const firstPort = 8001

// Project is a folder with a Compose file.
type Project struct {
	// Name is the folder's first name.
	Name string
	// Folder is where it is now, from the user's home.
	Folder string
	// HasName is set if the Compose file names the project.
	HasName  bool
	HasGit   bool
	Services []*Service
}

// State is what the steps so far have made of the user's projects.
type State struct {
	// IsSwarm is set for `docker stack deploy` and `docker service`, in place of Compose.
	IsSwarm bool
	// Nodes is the size of the swarm. Compose has one host in any case.
	Nodes int
	// Lost has the nodes without power.
	Lost []int
	// Current is the project in whose folder the user is.
	Current  *Project
	Projects []*Project

	// Past has the steps so far, including the one that is being taken.
	Past History
	// BadReleaseAt is the number of the last up that left a service which fails. Swarm takes none back, so
	// it stays 0 in that mode.
	BadReleaseAt int
}

// NewState returns the state before the first step.
func NewState() *State {
	first := &Project{Name: "shop", Folder: "shop"}
	return &State{Nodes: 1, Current: first, Projects: []*Project{first}}
}

// Now returns the number of the latest step. The first is 1.
func (s *State) Now() int { return len(s.Past) }

// Step returns the latest step.
func (s *State) Step() Step { return s.Past[len(s.Past)-1] }

// FindLast returns the number of the last step that has one of the verbs, or 0.
func (s *State) FindLast(verbs ...string) int {
	for i, step := range slices.Backward(s.Past) {
		if slices.Contains(verbs, step.Verb()) {
			return i + 1
		}
	}
	return 0
}

// Services returns the services of all projects, whose names differ.
func (s *State) Services() (all []*Service) {
	for _, p := range s.Projects {
		all = append(all, p.Services...)
	}
	return all
}

// FindService returns the service with a name, or nil.
func (s *State) FindService(name string) *Service {
	for _, service := range s.Services() {
		if service.Name == name {
			return service
		}
	}
	return nil
}

// HasRemoved reports whether the user has ever removed the file with an [Edit.Path].
func (s *State) HasRemoved(file string) bool {
	return slices.ContainsFunc(s.Past, func(step Step) bool {
		return step.Verb() == "remove" && path.Join(s.Current.Name, step[1]) == file
	})
}

// HasQuorum reports whether most nodes have power.
func (s *State) HasQuorum() bool { return 2*len(s.Lost) < s.Nodes }

// verb describes a kind of step: its arguments, and its effect on the state.
type verb struct {
	// args has a word for each argument. SERVICE is a service of the current project, NODE a node's number, NAME a
	// file name, and PATH a path from the project's folder. The last word may end with "?" or "...".
	args string
	// mode is "compose" or "swarm" if only that mode has the step.
	mode string
	// apply is nil if the state does not change.
	apply func(s *State, args []string) error
}

var verbs = map[string]verb{
	// The machines and the Compose file.
	"swarm":   {apply: (*State).chooseSwarm},
	"nodes":   {args: "WORD", apply: (*State).chooseNodes},
	"cd":      {args: "NAME", apply: (*State).enterProject},
	"name":    {mode: "compose", apply: (*State).nameProject},
	"service": {args: "NAME WORD...", apply: (*State).addService},
	"set":     {args: "SERVICE WORD...", apply: (*State).setOptions},
	"unset":   {args: "SERVICE WORD", apply: (*State).unsetOption},
	"mount":   {args: "SERVICE WORD", apply: (*State).addMount},

	// The user's files.
	"mkdir":  {args: "PATH", apply: (*State).noteEdit},
	"touch":  {args: "PATH", apply: (*State).noteEdit},
	"edit":   {args: "PATH", apply: (*State).noteEdit},
	"remove": {args: "PATH", apply: (*State).noteEdit},
	"ignore": {args: "PATH", apply: (*State).noteEdit},
	"commit": {apply: (*State).commit},
	"rename": {args: "NAME", mode: "compose", apply: (*State).renameFolder},
	"clone":  {mode: "compose", apply: (*State).cloneFolder},

	// The containers' files.
	"write":  {args: "SERVICE NAME"},
	"delete": {args: "SERVICE NAME"},

	// Commands.
	"up":          {args: "SERVICE?", apply: (*State).deploy},
	"down":        {},
	"prune":       {},
	"push":        {},
	"build":       {mode: "compose"},
	"pull":        {mode: "compose"},
	"restart":     {args: "SERVICE?", mode: "compose"},
	"stop":        {args: "SERVICE?", mode: "compose"},
	"start":       {args: "SERVICE?", mode: "compose"},
	"run":         {args: "SERVICE", mode: "compose"},
	"move-folder": {args: "NAME NAME", mode: "compose"},
	"list":        {mode: "swarm"},
	"scale":       {args: "SERVICE NAME", mode: "swarm"},
	"force":       {args: "SERVICE", mode: "swarm"},
	"rollback":    {args: "SERVICE", mode: "swarm"},
	"drain":       {args: "NODE", mode: "swarm"},
	"activate":    {args: "NODE", mode: "swarm"},
	"new-volume":  {args: "NODE NAME", mode: "swarm"},
	"fill-volume": {args: "NODE NAME", mode: "swarm"},
	"wipe-volume": {args: "NODE NAME", mode: "swarm"},

	// Accidents.
	"crash":     {args: "SERVICE"},
	"crashloop": {args: "SERVICE"},
	"sicken":    {args: "SERVICE", apply: (*State).checkHealthCheck},
	"reboot":    {mode: "compose"},
	"lose":      {args: "NODE", mode: "swarm", apply: (*State).loseNode},
	"revive":    {args: "NODE", mode: "swarm", apply: (*State).reviveNode},
}

// Apply takes a step. After an error, the state is of no further use.
func (s *State) Apply(step Step) error {
	v, ok := verbs[step.Verb()]
	if !ok {
		return errors.New("there is no such step")
	}
	if v.mode != "" && (v.mode == "swarm") != s.IsSwarm {
		return fmt.Errorf("only the mode %s has that step", v.mode)
	}
	if err := s.checkArgs(strings.Fields(v.args), step.Args()); err != nil {
		return err
	}

	s.Past = append(s.Past, step)
	if v.apply == nil {
		return nil
	}
	return v.apply(s, step.Args())
}

func (s *State) checkArgs(kinds, args []string) error {
	least, most := len(kinds), len(kinds)
	switch usage := strings.Join(kinds, " "); {
	case strings.HasSuffix(usage, "?"):
		least--
	case strings.HasSuffix(usage, "..."):
		least, most = least-1, len(args)
	}
	if len(args) < least || len(args) > most {
		return fmt.Errorf("it takes the arguments %q", kinds)
	}

	for i, arg := range args {
		if kind := strings.TrimRight(kinds[min(i, len(kinds)-1)], "?."); !s.isValidArg(kind, arg) {
			return fmt.Errorf("%q is no valid %s", arg, kind)
		}
	}
	return nil
}

func (s *State) isValidArg(kind, arg string) bool {
	switch kind {
	case "SERVICE":
		service := s.FindService(arg)
		return service != nil && service.Project == s.Current
	case "NODE":
		n, err := strconv.Atoi(arg)
		return err == nil && 1 <= n && n <= s.Nodes
	case "NAME":
		return plainName.MatchString(arg)
	case "PATH":
		return isInHome(arg)
	}
	return true
}

// plainName matches a word that means the same in a path and in a command line.
var plainName = regexp.MustCompile(`^\w[\w.-]*$`)

// isInHome reports whether a path from a project's folder stays within the user's home. The steps run as root.
func isInHome(relative string) bool {
	fromHome := path.Join("project", relative)
	return !path.IsAbs(relative) && filepath.IsLocal(fromHome) && fromHome != "."
}

func (s *State) chooseSwarm([]string) error {
	if s.Now() > 1 {
		return errors.New("it must be the first step")
	}

	s.IsSwarm = true
	return nil
}

func (s *State) chooseNodes(args []string) error {
	if args[0] != "3" || len(s.Services()) > 0 {
		return errors.New("a swarm has one node, or 3 if that is said before the first service")
	}

	s.Nodes = 3
	return nil
}

func (s *State) enterProject(args []string) error {
	name := args[0]
	i := slices.IndexFunc(s.Projects, func(p *Project) bool { return p.Name == name })
	if i < 0 {
		i, s.Projects = len(s.Projects), append(s.Projects, &Project{Name: name, Folder: name})
	}
	s.Current = s.Projects[i]
	return nil
}

func (s *State) nameProject([]string) error {
	s.Current.HasName = true
	s.noteComposeFile()
	return nil
}

func (s *State) addService(args []string) error {
	if s.FindService(args[0]) != nil {
		return errors.New("that service exists")
	}

	s.Current.Services = append(s.Current.Services, &Service{
		Name:       args[0],
		Project:    s.Current,
		Port:       firstPort + len(s.Services()),
		Definition: Definition{Options: map[string]string{}},
	})
	return s.setOptions(args)
}

func (s *State) setOptions(args []string) error {
	s.noteComposeFile()
	return s.FindService(args[0]).setOptions(args[1:])
}

func (s *State) unsetOption(args []string) error {
	service := s.FindService(args[0])
	if !service.Has(args[1]) {
		return errors.New("the service does not have that option")
	}

	delete(service.Options, args[1])
	s.noteComposeFile()
	return nil
}

func (s *State) addMount(args []string) error {
	s.noteComposeFile()
	return s.FindService(args[0]).addMount(args[1])
}

func (s *State) noteComposeFile() { s.addEdit(Edit{Path: path.Join(s.Current.Name, ComposeFile)}) }

func (s *State) noteEdit(args []string) error {
	edit := Edit{Path: path.Join(s.Current.Name, args[0]), IsRemoval: s.Step().Verb() == "remove"}
	if s.Step().Verb() == "edit" {
		edit.Mark = NewMark(User, s.Now())
	}

	s.addEdit(edit)
	return nil
}

func (s *State) addEdit(edit Edit) {
	for _, service := range s.Services() {
		service.Pending = append(service.Pending, edit)
	}
}

func (s *State) commit([]string) error {
	s.Current.HasGit = true
	return nil
}

func (s *State) renameFolder(args []string) error {
	s.Current.Folder = path.Join(path.Dir(s.Current.Folder), args[0])
	return nil
}

func (s *State) cloneFolder([]string) error {
	if !s.Current.HasGit {
		return errors.New("nothing is committed")
	}

	s.Current.Folder = path.Join("clone"+strconv.Itoa(s.Now()), path.Base(s.Current.Folder))
	s.addEdit(Edit{Path: s.Current.Name})
	return nil
}

func (s *State) checkHealthCheck(args []string) error {
	if !s.FindService(args[0]).Running().Has("health") {
		return errors.New("the service has no health check")
	}
	return nil
}

func (s *State) loseNode(args []string) error {
	n, _ := strconv.Atoi(args[0])
	if n == 1 || slices.Contains(s.Lost, n) {
		return errors.New("that node has the user's shell, or is lost already")
	}

	s.Lost = append(s.Lost, n)
	return nil
}

func (s *State) reviveNode(args []string) error {
	n, _ := strconv.Atoi(args[0])
	i := slices.Index(s.Lost, n)
	if i < 0 {
		return errors.New("that node is not lost")
	}

	s.Lost = slices.Delete(s.Lost, i, i+1)
	return nil
}
