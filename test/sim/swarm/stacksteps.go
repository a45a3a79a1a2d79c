package swarm

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/shlex"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/lib/timespec"
)

// stepMark is what a history expects of a command. Its values are the marks before a step.
type stepMark string

const (
	mustSucceed stepMark = ""
	mustFail    stepMark = "!"
	mayFail     stepMark = "?"
)

// step is a line of a history.
type step struct {
	text         string
	mark         stepMark
	role         cluster.Grant
	verb         verb
	args         []string
	isBackground bool
}

// stepKind says how the oracle treats a step.
type stepKind int

const (
	// passing steps leave the swarm as busy as it is, and are not judged.
	passing stepKind = iota
	// harmless steps, and harmful ones such as power cuts, are followed by a wait for calm and by the checks of all
	// rules.
	harmless
	harmful
)

// verb is a kind of step. run returns an error if the step is mistyped, or if its expectation does not hold.
type verb struct {
	kind stepKind
	run  func(*stackUser, step) error
}

// listVerbs returns all kinds of step, by their first words.
func listVerbs() map[string]verb {
	verbs := map[string]verb{
		"shoal":            {harmless, (*stackUser).runCommand},
		"follow advice":    {harmless, (*stackUser).followAdvice},
		"repeat if failed": {harmless, (*stackUser).repeatIfFailed},
		"back up":          {harmless, (*stackUser).backUp},
		"git push":         {harmless, (*stackUser).pushCommit},
		"push tag":         {harmless, (*stackUser).pushTag},
		"wait":             {harmless, (*stackUser).letTimePass},
		"pause":            {passing, (*stackUser).letTimePass},

		"edit code":    {passing, editing((*stackUser).editCode)},
		"edit storage": {passing, editing((*stackUser).editStorage)},
		"edit fix":     {passing, editing((*stackUser).editFix)},
		"edit set":     {passing, editing((*stackUser).editKey)},
		"edit unset":   {passing, editing((*stackUser).editKey)},
		"edit":         {passing, editing((*stackUser).editSetting)},
	}
	maps.Copy(verbs, listEvents())
	maps.Copy(verbs, listExpectations())
	return verbs
}

// parseSteps reads lines of the form "[!|?] [as ROLE] VERB ARGUMENT... [&]".
func parseSteps(lines []string) ([]step, error) {
	verbs, steps := listVerbs(), make([]step, len(lines))
	for i, line := range lines {
		words, err := shlex.Split(line)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", line, err)
		}

		s := step{text: line, role: asAdmin}
		if len(words) > 1 && (words[0] == string(mustFail) || words[0] == string(mayFail)) {
			s.mark, words = stepMark(words[0]), words[1:]
		}
		if len(words) > 2 && words[0] == "as" {
			s.role, words = cluster.Grant(words[1]), words[2:]
		}
		if last := len(words) - 1; last > 0 && words[last] == "&" {
			s.isBackground, words = true, words[:last]
		}

		for n := min(3, len(words)); n > 0 && s.verb.run == nil; n-- {
			s.verb, s.args = verbs[strings.Join(words[:n], " ")], words[n:]
		}
		if s.verb.run == nil {
			return nil, fmt.Errorf("%s: there is no such step: see cmd/shoal/testdata/histories/README.md", line)
		}
		steps[i] = s
	}
	return steps, nil
}

// arg returns an argument of the step, or "".
func (s step) arg(i int) string {
	if i >= len(s.args) {
		return ""
	}
	return s.args[i]
}

// takeStep takes a step and, unless the swarm is to stay busy, has the oracle judge it.
func (u *stackUser) takeStep(s step) {
	if s.verb.kind == harmful {
		u.memory.now.hasFault = true
	}

	s.args = slices.Clone(s.args)
	for i, arg := range s.args {
		s.args[i] = variablePattern.ReplaceAllStringFunc(arg, u.expandVariable)
	}
	if err := s.verb.run(u, s); err != nil {
		u.reportf(ruleExpectation, "%s: %v", s.text, err)
		return
	}

	if s.verb.kind != passing && !s.isBackground {
		u.awaitClients()
		u.awaitCalm()
		u.judge()
	}
}

var variablePattern = regexp.MustCompile(`\$[A-Z_]+`)

// expandVariable returns what a history cannot know beforehand.
func (u *stackUser) expandVariable(name string) string {
	switch name {
	case "$NEW":
		u.words++
		return fmt.Sprint("new", u.words)
	case "$STORAGE":
		return u.nameStorageService()
	case "$DATA_NODE":
		return u.findDataHost().name
	case "$OTHER_NODE":
		for _, h := range slices.Backward(u.world.hosts) { // the first may take no tasks
			if h != u.findDataHost() {
				return h.name
			}
		}
	case "$LOST_NODE":
		return cmp.Or(u.memory.lostHost, u.findDataHost()).name
	case "$BACKUP":
		return u.backupTime.Format(time.RFC3339)
	case "$BACKUP_ID":
		list, _ := u.run("backup", "ls", "far") // without the entry, the step fails
		id, _, _ := strings.Cut(regexp.MustCompile(`(?m)^\w+ .* shop_data `).FindString(list), " ")
		return id
	case "$NEWEST_CHECKPOINT", "$NEWEST_BACKUP":
		history, _ := u.run("stack", "history", stackName) // without the entry, the step fails
		kind := strings.ToLower(strings.TrimPrefix(name, "$NEWEST_"))
		return regexp.MustCompile(kind + `-[\w-]+`).FindString(history)
	case "$FORMER_CHECKPOINT":
		history, _ := u.run("stack", "history", stackName)
		name, _, _ := strings.Cut(regexp.MustCompile(`checkpoint-.* before the stack was`).FindString(history), " ")
		return name
	case "$FILES":
		u.writeFile("soon.html", []byte(maintenanceText))
		u.writeFile("scrub", []byte("sleep 1s"))
		u.writeFile("failing-scrub", []byte("exit 1"))
		return strings.TrimSuffix(u.writeFile("login", []byte("a:b")), "/login")
	case "$NEW_PASSWORD":
		return u.writeFile("password", []byte("password-"+u.expandVariable("$NEW")))
	case "$CONTAINER":
		if p := u.findProcess(func(p *appProcess) bool { return p.service == "web" && p.isServer() }); p != nil {
			return p.id
		}
	case "$HOTFIX": // another build of the code that web has
		image := readLiveFields(u.world.snapshot())[field{"web", pathImage}]
		if u.app.hasAny(mountedCode, mountedFile, versionVariable) {
			return "runtime:" + u.expandVariable("$NEW")
		}
		if code, isBuilt := u.codeByDigest.Load(image[strings.LastIndex(image, "@")+1:]); isBuilt {
			image = fmt.Sprint("app:", code)
		}

		u.words++
		return fmt.Sprint("app:", parseCode(image)+codesPerBuild*u.words)
	}
	return name
}

// nameStorageService returns the service that has the rows, without the stack's name.
func (u *stackUser) nameStorageService() string {
	if u.app.hasDatabaseService() {
		return u.folder.Database
	}
	return "web"
}

// findDataHost returns the primary node of the rows' volume, or else the last host.
func (u *stackUser) findDataHost() *host {
	for v := range u.world.snapshot().VolumesByName(stackName + "_" + u.folder.Volume) {
		if h := u.world.hostOf(v.Home); h != nil {
			return h
		}
	}
	return u.world.hosts[len(u.world.hosts)-1]
}

// findLatestRevision returns the stack's newest revision, or zero.
func (o *stackOracle) findLatestRevision() cluster.Outcome {
	if stack, ok := store.Get[*cluster.Stack](o.world.snapshot(), stackName); ok && len(stack.Outcomes) > 0 {
		return stack.Outcomes[len(stack.Outcomes)-1]
	}
	return cluster.Outcome{}
}

// runCommand runs the client.
func (u *stackUser) runCommand(s step) error {
	if len(s.args) == 0 {
		return errors.New("the command is missing")
	}

	folder := ""
	if s.isBackground { // the user may go on editing
		folder = u.writeFolder(fmt.Sprint("client-", len(u.clients)))
	}

	in := u.startStep(s.role, u.addHabits(s.args, folder)...)
	if s.isBackground {
		return nil
	}

	switch err := in.wait(); {
	case s.mark == mustSucceed && err != nil:
		return fmt.Errorf("got the error %w, want success", err)
	case s.mark == mustFail && err == nil:
		return errors.New("it has succeeded, want an error")
	}
	return nil
}

// repeatIfFailed runs the last command again unless it has succeeded. Then it must.
func (u *stackUser) repeatIfFailed(step) error {
	if last := u.findLastClient(); last != nil && last.err != nil {
		return u.startStep(last.role, last.args...).wait()
	}
	return nil
}

// startStep starts a command that the oracle is to judge.
func (u *stackUser) startStep(role cluster.Grant, args ...string) *invocation {
	intent := &invocation{args: args, role: role}
	if intent.isDeploy() && u.app.has(tagVariable) {
		// A rollback takes the stored tag back, and this user means to deploy the folder's code.
		_, _ = u.run("env", "set", "--no-deploy", "-p", stackName, fmt.Sprint("TAG=", u.folder.Code)) // the deploy tells
	}

	u.noteIntent(intent)
	in := u.start(role, args...)
	u.clients = append(u.clients, in)
	return in
}

// awaitClients waits for the commands and the outages in the background.
func (u *stackUser) awaitClients() {
	for _, in := range u.clients {
		<-in.done
	}
	u.faults.Wait()
}

// findLastClient returns the command that the history has started last, or nil.
func (u *stackUser) findLastClient() *invocation {
	if len(u.clients) == 0 {
		return nil
	}
	return u.clients[len(u.clients)-1]
}

// backUp backs up all volumes, and sets $BACKUP.
func (u *stackUser) backUp(s step) error {
	for v := range store.List[*cluster.Volume](u.world.snapshot()) {
		if !strings.HasPrefix(v.Name, stackName+"_") {
			continue
		}

		s.args = []string{"volume", "backup", v.Name}
		if err := u.runCommand(s); err != nil {
			return err
		}
	}

	u.backupTime = time.Now()
	return nil
}

// pushTag moves the followed tag to new code, and waits for the swarm's next check.
func (u *stackUser) pushTag(s step) error {
	t, err := parseTrait(s.arg(0))
	if err != nil {
		return err
	}

	u.folder.Code = u.addVersion(t)
	u.taggedCode.Store(int64(u.folder.Code))
	u.memory.now.automatic = byImageUpdate
	time.Sleep(time.Until(time.Now().Truncate(time.Minute).Add(time.Minute + time.Second)))
	return nil
}

func (u *stackUser) letTimePass(s step) error {
	d, err := timespec.Duration(s.arg(0))
	time.Sleep(d)
	return err
}

// editing returns a step that changes the user's folder, which makes it a new release.
func editing(edit func(*stackUser, step) error) func(*stackUser, step) error {
	return func(u *stackUser, s step) error {
		err := edit(u, s)
		u.folder = u.addRelease(u.folder)
		u.writeFolder("")
		return err
	}
}

func parseTrait(word string) (trait, error) {
	if !slices.Contains(allTraits, trait(word)) {
		return works, fmt.Errorf("the trait is %q, want one of %v", word, allTraits)
	}
	return trait(word), nil
}

// setCode puts a version of the code where the application takes it from.
func (u *stackUser) setCode(code int) {
	u.folder.Code = code
	if u.app.has(tagVariable) {
		u.mustRun("env", "set", "--no-deploy", "-p", stackName, fmt.Sprint("TAG=", code))
	}
}

// editCode writes new code with a trait. If the code comes by a tag, only the serial changes.
func (u *stackUser) editCode(s step) error {
	t, err := parseTrait(s.arg(0))
	if !u.app.has(followedTag) {
		u.setCode(u.addVersion(t))
	}
	return err
}

// editStorage chooses a new version of the program that has the rows.
func (u *stackUser) editStorage(s step) error {
	if !u.app.hasDatabaseService() {
		return u.editCode(s)
	}

	t, err := parseTrait(s.arg(0))
	u.folder.DatabaseVersion = u.addVersion(t)
	return err
}

// editFix makes the folder a sound release with new code.
func (u *stackUser) editFix(step) error {
	u.folder.IsTooBig, u.folder.EnvLines = false, nil
	if err := os.Remove(".env"); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}

	if u.traitOf(u.folder.DatabaseVersion).breaks(u.folder.Database) {
		u.folder.DatabaseVersion = u.addVersion(works)
	}

	u.setCode(u.addVersion(works))
	u.taggedCode.Store(int64(u.folder.Code))
	return nil
}

// editKey sets a key of the Compose file to a text, or to a list or a mapping in JSON. Without a value it deletes it.
func (u *stackUser) editKey(s step) error {
	edit := keyEdit{Path: s.arg(0)}
	switch value := s.arg(1); {
	case strings.HasPrefix(value, "{"), strings.HasPrefix(value, "["):
		if err := json.Unmarshal([]byte(value), &edit.Value); err != nil {
			return err
		}
	case value != "":
		edit.Value = value
	}

	u.folder.Keys = append(slices.Clone(u.folder.Keys), edit)
	return nil
}

// editSetting changes something of the folder that the oracle must know of.
func (u *stackUser) editSetting(s step) (err error) {
	switch r := &u.folder; s.arg(0) {
	case "workers":
		r.Workers, err = strconv.Atoi(s.arg(1))
	case "port":
		r.Port++
	case "database":
		r.Database = s.arg(1)
	case "volume":
		r.Volume = s.arg(1)
	case "too-big":
		r.IsTooBig = true
	case "env":
		r.EnvLines = append(slices.Clone(r.EnvLines), s.arg(1))
	default:
		err = fmt.Errorf("there is no edit %q", s.arg(0))
	}
	return err
}
