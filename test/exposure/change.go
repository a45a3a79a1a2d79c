package exposure

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// state is what the requests meet while the swarm is at rest.
type state struct {
	reached, unavailable results
	list                 portList
}

// history is what a seed has done to the stack so far.
type history struct {
	*Tester
	locks locks
	now   state
	// last is the file that was live last.
	last composeFile
	// openers has the service that each request has last reached.
	openers results
	// unlockedInVain has the sites that a failed deploy has unlocked. Its exceptions wait for the next attempt.
	unlockedInVain []string
	// accepted has all that was ever unlocked, and the ports that a way back has left beside a check.
	accepted []string
	// log has each command and its output, for the report of a failure.
	log strings.Builder
}

// client deploys a file.
type client struct {
	isDocker bool
	role     Role
}

// runWatched runs a command, while the locked requests are sent again and again. It returns the command's error as
// failure, and a broken lock as err.
func (h *history) runWatched(title string, run func() (string, error)) (output string, failure, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		output, failure = run()
	}()

	passing := results{}
	for {
		select {
		case <-h.swarm.Tick():
			reached, _ := h.send(h.locks.list())
			maps.Copy(passing, reached)
		case <-done:
			fmt.Fprintf(&h.log, "$ %s\n%s\n", title, output)
			output = strings.Join(strings.Fields(output), " ")
			if err := h.locks.check(passing); err != nil {
				return output, failure, fmt.Errorf("during the last command, %w", err)
			}
			return output, failure, nil
		}
	}
}

func (h *history) run(role Role, args ...string) (output string, failure, err error) {
	title := fmt.Sprintf("shoal %s # as %s", strings.Join(args, " "), role)
	return h.runWatched(title, func() (string, error) { return h.swarm.Run(role, args...) })
}

func (h *history) mustRun(role Role, args ...string) error {
	_, failure, err := h.run(role, args...)
	return errors.Join(failure, err)
}

// observe waits until `shoal ports` and the requests agree, checks the locks, and adds those of the present checks.
// file is nil unless the services are exactly that file's.
func (h *history) observe(file *composeFile) error {
	var broken error
	known := h.now.reached.listServices()
	err := h.swarm.Await(func() (err error) {
		h.now.list, err = h.fetchList()
		if err != nil {
			return err
		}

		h.now.reached, h.now.unavailable = h.send(h.requests)
		broken = h.locks.check(h.now.reached)
		if broken != nil {
			return nil // it must not get a second chance
		}
		return h.checkList(h.now.list, file, h.now.reached)
	})

	// A service that was an exception to a wider check may return as one, as when Docker's client makes a stack anew.
	maps.Copy(h.openers, h.now.reached)
	running := h.now.reached.listServices()
	h.locks.learn(slices.DeleteFunc(slices.Clone(h.requests), func(r request) bool {
		hasLostOpener := h.openers[r] != "" && !slices.Contains(running, h.openers[r])
		return r.port == 0 && (hasLostOpener || h.now.list.lacksHTTPS(r))
	}), h.now.reached)
	for _, address := range h.unlockedInVain {
		h.locks.unlock(address, Admin)
	}

	for address, service := range h.listPortsBesideChecks(h.now.reached) {
		mayBeRenamed := len(h.last.services) > 0 && !slices.Contains(known, service) // its new address is not judged
		if file != nil && !mayBeRenamed && !slices.Contains(h.accepted, address) {
			return fmt.Errorf("%s leads around a route's check, although nobody has unlocked that", address)
		}
		h.accepted = append(h.accepted, address)
	}
	return errors.Join(broken, err)
}

// checkUnchanged returns an error unless the requests come to reach what they did before.
func (h *history) checkUnchanged(event string, before state) error {
	return h.swarm.Await(func() error {
		now, _ := h.send(h.requests)
		for _, r := range h.requests {
			if was := before.reached[r]; now[r] != was {
				return fmt.Errorf("after %s, the request from %s reaches %q instead of %q", event, r, now[r], was)
			}
		}
		return nil
	})
}

// checkAvailable returns an error if a lock responds with 503 where a service that still runs has served the stranger,
// unless mayClose allows that. Half of a file also gets a 503 if it lacks a middleware, but then no lock blocks.
func (h *history) checkAvailable(before state, mayClose func(request) bool) error {
	if !h.now.list.hasBlockingLock() {
		return nil
	}

	h.Counts.Blocked++
	running := h.now.reached.listServices()
	for _, r := range h.now.unavailable.sorted() {
		hasLostLabels := slices.ContainsFunc(h.last.listRoutesFor(r), func(o route) bool {
			return o.owner != o.service && !slices.Contains(running, Stack+"_"+h.last.findService(o.owner).name)
		})
		if r.visitor == stranger && slices.Contains(running, before.reached[r]) && !hasLostLabels && !mayClose(r) {
			return fmt.Errorf("the request from %s was open on purpose, and gets a 503", r)
		}
	}
	return nil
}

// What a refusal advises. No address of these files needs quotes.
var (
	advisedFlags    = regexp.MustCompile(`If you mean it, add((?: --(?:unlock|allow) [\w.,/]+)+)`)
	advisedCommands = regexp.MustCompile(`run: shoal (unlock --stack ` + Stack + `(?: \d+/tcp| \S+\.test\S*)+)`)
	// What Docker's client has closed counts as a change by hand, which outlasts its service and is no lock.
	advisedEnds = regexp.MustCompile(`shoal (stack restrictions --end \S+ ` + Stack + `)`)
)

// attempt is the outcome of a deploy, and of its repetitions with what the refusals have advised.
type attempt struct {
	// failure is the error of the last one, which no lock has caused.
	failure  error
	output   string
	refusals int
	unlocked []string
}

// submit deploys a file, and gets past each refusal exactly as that says.
func (h *history) submit(c client, text string) (a attempt, _ error) {
	path := filepath.Join(h.dir, "compose.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		return a, err
	}
	fmt.Fprintf(&h.log, "$ cat compose.yaml\n%s", text)

	// Shoal's client first gets the commands for an admin, and then the flags. Docker's is refused for each service.
	limit, args := 2, []string{"deploy", "--prune", "-p", Stack, "-f", path, "--mode=compose", "--allow", "routes"}
	deploy := func() (string, error, error) { return h.run(c.role, args...) }
	if c.isDocker {
		limit = 2 * maxServices
		deploy = func() (string, error, error) {
			return h.runWatched("docker stack deploy --prune",
				func() (string, error) { return h.swarm.DeployAsDocker(path) })
		}
	}

	for {
		output, failure, err := deploy()
		if failure != nil && err == nil && advisedEnds.MatchString(output) {
			if err := h.endRestrictions(output); err != nil {
				return a, err
			}
			continue
		}

		_, refusal, isRefused := strings.Cut(output, "refuses this change")
		if err != nil || failure == nil || !isRefused {
			a.failure, a.output = failure, output
			return a, err
		}

		flags, commands := advisedFlags.FindStringSubmatch(refusal), advisedCommands.FindAllStringSubmatch(refusal, -1)
		if a.refusals == limit || (flags == nil && commands == nil) {
			return a, errors.New("the advice of the refusals does not get the file through")
		}
		if a.refusals == 0 && !c.isDocker { // Docker's client has changed other services by then
			if err := h.checkUnchanged("a refusal", h.now); err != nil {
				return a, err
			}
		}

		a.refusals++
		for _, command := range commands {
			words := strings.Fields(command[1])
			h.Counts.UnlockCommands++
			for _, address := range words[3:] {
				h.noteUnlock(&a, address, Admin)
			}
			if err := h.mustRun(Admin, words...); err != nil {
				return a, err
			}
		}
		if flags != nil {
			words := strings.Fields(flags[1])
			for flag := range slices.Chunk(words, 2) {
				if flag[0] == "--unlock" {
					h.Counts.UnlockFlags++
					h.noteUnlock(&a, flag[1], c.role)
				}
			}
			args = append(args, words...)
		}
	}
}

func (h *history) endRestrictions(output string) (err error) {
	for _, command := range advisedEnds.FindAllStringSubmatch(output, -1) {
		err = errors.Join(err, h.mustRun(Admin, strings.Fields(command[1])...))
	}
	return err
}

func (h *history) noteUnlock(a *attempt, address string, role Role) {
	a.unlocked, h.accepted = append(a.unlocked, address), append(h.accepted, address)
	h.locks.unlock(address, role)
}

// takeBackUnlocks ends the unlocks that no change has used, since the oracle does not know how long they would wait.
func (h *history) takeBackUnlocks() error {
	for _, lock := range h.now.list.Locks {
		if lock.State == "unlocked" {
			if err := h.mustRun(Admin, "unlock", "--undo", "--stack", Stack, lock.Address); err != nil {
				return err
			}
		}
	}
	return nil
}

// deploy makes a file live, and returns the client that has done so.
func (h *history) deploy(c client, file *composeFile, isProtected bool) (client, error) {
	before := h.now
	if isProtected {
		if err := h.mustRun(Admin, "stack", "protect", Stack); err != nil {
			return c, err
		}
	}

	a, err := h.submit(c, file.format(h.swarm))
	switch {
	case err != nil:
		return c, err
	case a.failure != nil && c.isDocker && strings.Contains(a.output, "already in use"):
		// As with Docker, a service cannot take a port before the other has given it up.
		if err := errors.Join(h.observe(nil), h.takeBackUnlocks()); err != nil {
			return c, err
		}
		return h.deploy(client{role: Admin}, file, false)
	case a.failure != nil:
		return c, fmt.Errorf("the deploy has failed: %w", a.failure)
	}

	h.Counts.Deployed++
	if err := errors.Join(h.observe(file), h.takeBackUnlocks()); err != nil {
		return c, err
	}
	if c.isDocker { // its removal of a service is not refused, and may uncover a path
		h.Counts.DeployedAsDocker++
		return c, h.checkAvailable(before, file.closes)
	}

	for _, r := range h.now.unavailable.sorted() {
		if before.unavailable[r] == "" {
			return c, fmt.Errorf("the deploy has succeeded, but the request from %s gets a 503", r)
		}
	}
	if !isProtected {
		return c, nil
	}

	for _, r := range h.now.reached.sorted() {
		isNew := !slices.Contains(before.reached.listServices(), h.now.reached[r]) // it may return as an exception
		if a.refusals == 0 && !isNew && before.reached.isKeptOut(r) {
			return c, fmt.Errorf("the request from %s was kept out and gets in, "+
				"but the protection has not refused that", r)
		}
	}
	return c, h.mustRun(Admin, "stack", "unprotect", Stack)
}

// repeat deploys the live file again with the same client.
func (h *history) repeat(c client, file *composeFile, removesFirst bool) error {
	before := h.now
	if removesFirst {
		if err := h.remove("stack", "rm", "--detach=false", Stack); err != nil {
			return err
		}
	}

	a, err := h.submit(c, file.format(h.swarm))
	if a.refusals > 0 {
		return errors.New("an unchanged file was refused")
	}
	if err := errors.Join(err, a.failure); err != nil {
		return err
	}

	h.Counts.Repeated++
	return errors.Join(h.checkUnchanged("a deploy of the same file", before), h.observe(file))
}

func (h *history) remove(args ...string) error {
	before := h.now
	h.Counts.Removed++
	output, failure, err := h.run(Admin, args...)
	if err := cmp.Or(err, failure, h.endRestrictions(output)); err != nil {
		return err
	}
	return errors.Join(h.observe(nil), h.checkAvailable(before, func(request) bool { return false }))
}

// fail deploys a file whose revision fails, and is rolled back.
func (h *history) fail(file *composeFile) error {
	before := h.now
	a, err := h.submit(client{role: Admin}, file.format(h.swarm))
	if err == nil && a.failure == nil {
		err = errors.New("the deploy of a broken service has succeeded")
	}
	if err != nil {
		return err
	}

	h.Counts.Failed++
	isPort := func(address string) bool { return strings.HasSuffix(address, "/tcp") }
	h.unlockedInVain = append(h.unlockedInVain, slices.DeleteFunc(a.unlocked, isPort)...)
	return errors.Join(h.observe(nil), h.checkAvailable(before, file.closes))
}

var refusedSite = regexp.MustCompile(`refuses this change.* would serve \S+\.test\S* without`)

// goBack runs a rollback or a restore, and counts its success. It may lack a target, or find a port taken or locked. An
// exception to a check of the live file is for one rule, so an earlier rule for that address may get a 503.
func (h *history) goBack(count *int, role Role, args ...string) error {
	before := h.now
	output, failure, err := h.run(role, args...)
	switch {
	case err != nil:
		return err
	case failure == nil:
		*count++
	case refusedSite.MatchString(output):
		return errors.New("the rollback was refused for a site, which the edge could have blocked")
	case strings.Contains(output, "refuses this change"):
		return h.checkUnchanged("a refusal", before)
	}
	return errors.Join(h.observe(nil), h.checkAvailable(before, h.last.hasCheckAbove))
}
