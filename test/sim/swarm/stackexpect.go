package swarm

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
)

// A scenario may expect more than the oracle's rules do. The walk and the random histories use only "await" and
// "remember" of these steps, to reach their states.

// listExpectations returns the steps of this file, by their first words. "!" turns an expectation around.
func listExpectations() map[string]verb {
	verbs := map[string]verb{"remember": {passing, (*stackUser).remember}}

	for name, check := range map[string]func(*stackUser, step) error{
		"output":           (*stackUser).expectOutput,
		"lines":            (*stackUser).expectLines,
		"release":          (*stackUser).expectRelease,
		"remembered":       (*stackUser).expectRemembered,
		"settings":         (*stackUser).expectSettings,
		"either":           (*stackUser).expectEither,
		"one-winner":       (*stackUser).expectOneWinner,
		"restored":         (*stackUser).expectRestored,
		"started":          (*stackUser).expectStarted,
		"running":          (*stackUser).expectRunning,
		"asleep":           (*stackUser).expectAsleep,
		"sleeping":         (*stackUser).expectSleeping,
		"nap":              (*stackUser).expectNap,
		"response":         (*stackUser).expectResponse,
		"maintenance-page": (*stackUser).expectMaintenancePage,
		"prompt-end":       (*stackUser).expectPromptEnd,
		"color":            (*stackUser).expectColor,
		"alert":            (*stackUser).expectAlert,
		"jobs-done":        (*stackUser).expectJobsDone,
		"served":           (*stackUser).expectServed,
		"no-refusal":       (*stackUser).expectNoRefusal,
		"dumps":            (*stackUser).expectDumps,
		"no-operation":     (*stackUser).expectNoOperation,
		"no-preview":       (*stackUser).expectNoPreview,
	} {
		verbs["expect "+name] = verb{passing, func(u *stackUser, s step) error { return s.apply(check(u, s)) }}
		verbs["await "+name] = verb{passing, func(u *stackUser, s step) error { return u.await(check, s) }}
	}
	return verbs
}

// apply returns an error unless the result of an expectation is what the step's mark asks for.
func (s step) apply(result error) error {
	switch {
	case s.mark == mustSucceed:
		return result
	case s.mark == mustFail && result == nil:
		return errors.New("it holds, but should not")
	}
	return nil
}

// await waits until an expectation holds.
func (u *stackUser) await(check func(*stackUser, step) error, s step) error {
	limit := commandLimit
	if s.mark == mayFail {
		limit = userPatience
	}
	if last := u.findLastClient(); last != nil && last.has("--rehearse") && last.err != nil {
		limit += 15 * time.Minute // the client may have lost its daemon, and then the rehearsal lasts that long
	}

	err := check(u, s)
	for began := time.Now(); err != nil && time.Since(began) < limit; err = check(u, s) {
		time.Sleep(time.Second / 2)
	}
	return s.apply(err)
}

func (u *stackUser) remember(step) error {
	u.memory.remembered, u.memory.rememberedSpecs = u.observe(), readLiveFields(u.world.snapshot())
	u.memory.startsSeen, u.memory.rememberedAt = len(u.listStarted()), time.Now()
	return nil
}

// expectOutput looks for a pattern in what the last command has printed, with its lines joined.
func (u *stackUser) expectOutput(s step) error {
	pattern, err := regexp.Compile(strings.Join(s.args, " "))
	if last := u.findLastClient(); err == nil && (last == nil || !pattern.MatchString(joinLines(last.printed()))) {
		err = errors.New("the last command has not printed that")
	}
	return err
}

// expectLines takes "N besides PATTERN", and wants the last command to have printed at most N other lines.
func (u *stackUser) expectLines(s step) error {
	last := u.findLastClient()
	if len(s.args) != 3 || last == nil {
		return errors.New(`it takes "N besides PATTERN", after a command`)
	}

	limit, err := strconv.Atoi(s.args[0])
	if err != nil {
		return err
	}
	ignored, err := regexp.Compile(s.args[2])
	if err != nil {
		return err
	}

	if n := len(slices.DeleteFunc(slices.Collect(strings.Lines(last.printed())), ignored.MatchString)); n > limit {
		return fmt.Errorf("the last command has printed %d other lines", n)
	}
	return nil
}

// expectPromptEnd wants the last command not to have waited for a timeout.
func (u *stackUser) expectPromptEnd(step) error {
	if last := u.findLastClient(); last == nil || last.took > 30*time.Second {
		return errors.New("the last command has taken more than 30 s")
	}
	return nil
}

func joinLines(text string) string { return strings.Join(strings.Fields(text), " ") }

// expectRelease wants all of the folder's release to run.
func (u *stackUser) expectRelease(step) error {
	if now := u.observe(); now.whole.Serial != u.folder.Serial || now.whole.Code != u.folder.Code {
		return fmt.Errorf("%s runs, want release %d with code %d", now, u.folder.Serial, u.folder.Code)
	}
	return nil
}

// expectRemembered wants each service to run the versions that it did at "remember".
func (u *stackUser) expectRemembered(step) error {
	if now := u.observe(); now.String() != u.memory.remembered.String() {
		return fmt.Errorf("%s runs, want %s", now, u.memory.remembered)
	}
	return nil
}

// expectSettings wants each server to have the image and the variables that it had at "remember".
func (u *stackUser) expectSettings(step) error {
	live, ran := readLiveFields(u.world.snapshot()), u.memory.rememberedSpecs
	for _, f := range listFields(ran, live) {
		isSetting := f.path == pathImage || strings.HasPrefix(f.path, pathEnv)
		if isSetting && slices.Contains(u.folder.listServers(), f.service) && live[f] != ran[f] {
			return fmt.Errorf("%s has %s=%q, want %q", f.service, f.path, live[f], ran[f])
		}
	}
	return nil
}

// expectEither wants all of the folder's release, or nothing of it.
func (u *stackUser) expectEither(s step) error {
	if u.expectRelease(s) == nil {
		return nil
	}
	return u.expectRemembered(s)
}

// expectOneWinner wants one of the last two deploys to have succeeded, and its release to run.
func (u *stackUser) expectOneWinner(step) error {
	var live []int
	for _, in := range u.clients[max(0, len(u.clients)-2):] {
		if in.err == nil {
			live = append(live, in.release.Serial)
		}
	}

	if now := u.observe(); !slices.Equal(live, []int{now.whole.Serial}) {
		return fmt.Errorf("the deploys of the releases %v have succeeded, and %s runs", live, now)
	}
	return nil
}

// expectRestored wants each volume to have got earlier rows since "remember", and not none.
func (u *stackUser) expectRestored(step) (err error) {
	since := u.memory.rememberedAt
	u.editData(func(d *appData) {
		for path, l := range d.ledgers {
			isRestored := func(found rowsAtTime) bool { return found.at.After(since) && found.rows != "" }
			if len(l.history) > 0 && !slices.ContainsFunc(l.restored, isRestored) {
				err = fmt.Errorf("%s has not got its earlier rows back", path)
			}
		}
	})
	return err
}

// expectStarted wants exactly these services to have started a container since "remember", in this order.
// Those that are joined with "+" start together, in any order.
func (u *stackUser) expectStarted(s step) error {
	var started []string
	for _, p := range u.listStarted()[u.memory.startsSeen:] {
		if p.service != "report" {
			started = append(started, p.service)
		}
	}

	started = slices.Compact(started)

	var want []string
	for _, arg := range s.args {
		together := strings.Split(arg, "+")
		slices.SortFunc(together, func(a, b string) int { return slices.Index(started, a) - slices.Index(started, b) })
		want = append(want, together...)
	}

	if !slices.Equal(started, want) {
		return fmt.Errorf("%v have started", started)
	}
	return nil
}

// expectRunning wants a service to have at least a number of containers.
func (u *stackUser) expectRunning(s step) error {
	want, err := strconv.Atoi(s.arg(1))
	if got := len(u.listRunning(func(p *appProcess) bool { return p.service == s.arg(0) })); got < want {
		return fmt.Errorf("%s has %d containers", s.arg(0), got)
	}
	return err
}

// expectAsleep wants nothing of the stack to run, and each replica to have a task that waits.
func (u *stackUser) expectAsleep(step) error {
	for _, s := range u.world.snapshot().StackServices(stackName) {
		if cluster.MaySleep(&s.Spec) && !s.IsAsleep() {
			return fmt.Errorf("%s is awake", s.Spec.Name)
		}
	}

	if running := u.listRunning(func(*appProcess) bool { return true }); len(running) > 0 {
		return fmt.Errorf("%s runs", running[0].task)
	}
	return nil
}

// expectNap wants the stack to have begun to fall asleep.
func (u *stackUser) expectNap(step) error {
	if !hasSleeper(u.world.snapshot()) {
		return errors.New("the stack is awake")
	}
	return nil
}

// expectResponse sends a request of a stranger, or of the holder of a role, and wants a status.
func (u *stackUser) expectResponse(s step) error {
	r := newRequest(http.MethodGet, strangerAddress, "")
	if arg := s.arg(1); strings.HasPrefix(arg, "/") {
		r.URL.Path = arg
	} else if arg != "" {
		r = newRequest(http.MethodGet, strangerAddress, u.createToken(cluster.Grant(arg)))
	}

	if got := u.world.sendRequest(0, r); strconv.Itoa(got.Code) != s.arg(0) {
		return fmt.Errorf("got %d %s", got.Code, strings.TrimSpace(got.Body.String()))
	}
	return nil
}

// expectMaintenancePage wants visitors to have got that page since "remember", and no other status 503.
func (u *stackUser) expectMaintenancePage(step) error {
	refusals := u.visitors.listRefusals(u.memory.rememberedAt)
	isPlain := func(w *httptest.ResponseRecorder) bool {
		return w.Code == http.StatusServiceUnavailable && !isMaintenancePage(w)
	}

	if !slices.ContainsFunc(refusals, isMaintenancePage) || slices.ContainsFunc(refusals, isPlain) {
		return fmt.Errorf("got a plain 503, or never the page, in %d refusals", len(refusals))
	}
	return nil
}

// expectNoRefusal wants no request of a visitor to have failed since "remember", even if the release was bad.
func (u *stackUser) expectNoRefusal(step) error {
	if refusals := u.visitors.listRefusals(u.memory.rememberedAt); len(refusals) > 0 {
		return fmt.Errorf("%d requests have failed, the first with status %d", len(refusals), refusals[0].Code)
	}
	return nil
}

var tokenPattern = regexp.MustCompile(`shoal_[\w-]{30,}`)

// createToken returns a new token, once the edges have had time to learn of it.
func (u *stackUser) createToken(role cluster.Grant) string {
	if !u.memory.servesConsole {
		u.mustRun("console", "serve", "--self-signed")
		u.memory.servesConsole = true
	}

	token := tokenPattern.FindString(u.mustRun("token", "create", "--role="+string(role), u.expandVariable("$NEW")))
	time.Sleep(time.Second)
	return token
}

// expectColor wants the swarm to store one of the values for COLOR, and all servers to run with the stored value.
func (u *stackUser) expectColor(s step) error {
	stored := strings.TrimSpace(u.mustRun("env", "get", "-p", stackName, "COLOR"))
	if !slices.Contains(s.args, stored) {
		return fmt.Errorf("the swarm stores %q", stored)
	}

	for _, p := range u.listServers() {
		if p.color != stored {
			return fmt.Errorf("%s has the value %q, want the stored %q", p.task, p.color, stored)
		}
	}
	return nil
}

// expectAlert wants an alert to fire whose rule or subject has a text.
func (u *stackUser) expectAlert(s step) error {
	for a := range store.List[*cluster.Alert](u.world.snapshot()) {
		if a.Firing() && strings.Contains(a.Rule+" "+a.What, s.arg(0)) {
			return nil
		}
	}
	return errors.New("no such alert fires")
}

// expectDumps wants a backup's dump hook to have run at least a number of times.
func (u *stackUser) expectDumps(s step) error {
	want, err := strconv.ParseInt(s.arg(0), 10, 32)
	if got := u.world.dumps.Load(); int64(got) < want {
		return fmt.Errorf("it has run %d times", got)
	}
	return err
}

// expectNoPreview wants no record, container or file to tell of a preview.
func (u *stackUser) expectNoPreview(step) error {
	const mark = stackName + "--"
	for _, kind := range cluster.Kinds() {
		for o := range u.world.snapshot().OfKind(kind) {
			data, _ := store.Marshal(o) // the store has encoded it before
			op, isOperation := o.(*cluster.Operation)
			isHistory := kind == cluster.KindAudit || (isOperation && !op.IsRunning()) // the outcome stays a while
			if !isHistory && strings.Contains(string(data), mark) {
				return fmt.Errorf("there is the %s %s", kind, data)
			}
		}
	}

	for _, h := range u.world.hosts {
		volumes, _ := filepath.Glob(filepath.Join(h.volumesDir(), "*", "volume.json"))
		notes, _ := filepath.Glob(filepath.Join(h.volumesDir(), "*", "*", "notes.json"))
		for _, file := range append(volumes, notes...) {
			if data, _ := os.ReadFile(file); strings.Contains(string(data), mark) {
				return fmt.Errorf("there is %s", file)
			}
		}
	}

	if p := u.findProcess(func(p *appProcess) bool { return p.isAlive() && p.isOfPreview() }); p != nil {
		return fmt.Errorf("%s runs", p.task)
	}
	return nil
}

// expectNoOperation wants each start, stop, restart and removal to have succeeded.
func (u *stackUser) expectNoOperation(step) error {
	for op := range store.List[*cluster.Operation](u.world.snapshot()) {
		if op.IsRunning() || op.Failure != "" {
			return fmt.Errorf("a %s has made %d steps, and has the failure %q", op.Action, op.Made, op.Failure)
		}
	}
	return nil
}
