package deploy_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/shoalapi"
	"shoal.dev/shoal/lab"
	"shoal.dev/shoal/test/e2e"
)

// mutantVerdict is what became of a mutant.
type mutantVerdict string

const (
	verdictEqual    mutantVerdict = "equal"    // to the original or to another mutant, and so not deployed
	verdictRefused  mutantVerdict = "refused"  // before there was a revision
	verdictCaught   mutantVerdict = "caught"   // its revision failed, and the old one serves
	verdictHarmless mutantVerdict = "harmless" // it is live, and serves the old rows
	verdictSurvivor mutantVerdict = "survivor" // it did harm, as the manual says
	verdictBug      mutantVerdict = "BUG"
)

// stackState is what a stack runs at one moment.
type stackState struct {
	latest   cluster.Outcome
	services map[string]serviceState // by their names in the file
}

type serviceState struct {
	spec    string   // of its containers
	running []string // the same, of each running task
	taskIDs []string
	ports   []swarm.PortConfig
}

func (s *mutatedSite) readState() (stackState, error) {
	socket := s.lab.Host(s.node()).Socket
	client := http.Client{Timeout: time.Minute, Transport: &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		},
	}}
	defer client.CloseIdleConnections()

	var stack shoalapi.Stack
	var services []swarm.Service
	var tasks []swarm.Task
	ofStack := "?filters=" + url.QueryEscape(`{"label":{"com.docker.stack.namespace=`+s.stack+`":true}}`)
	for path, result := range map[string]any{
		"/shoal/v1/stacks/" + s.stack: &stack,
		"/services" + ofStack:         &services,
		"/tasks" + ofStack:            &tasks,
	} {
		page, err := e2e.ReadPage(client.Get("http://localhost" + path))
		if err != nil {
			return stackState{}, err
		}
		if err := json.Unmarshal([]byte(page), result); err != nil {
			return stackState{}, err
		}
	}

	state := stackState{stack.Revisions[len(stack.Revisions)-1].Outcome, map[string]serviceState{}}
	for _, service := range services {
		state.services[strings.TrimPrefix(service.Spec.Name, s.stack+"_")] = newServiceState(service, tasks)
	}
	return state, nil
}

func newServiceState(service swarm.Service, tasks []swarm.Task) serviceState {
	describe := func(spec swarm.TaskSpec) string {
		for _, m := range spec.ContainerSpec.Mounts {
			if m.VolumeOptions != nil {
				m.VolumeOptions.Labels = nil // they may change without a new task
			}
		}

		text, _ := json.MarshalIndent(spec.ContainerSpec, "", " ") // it came from JSON
		return string(text)
	}

	state := serviceState{spec: describe(service.Spec.TaskTemplate), ports: service.Endpoint.Ports}
	for _, t := range tasks {
		serves := t.Status.State == swarm.TaskStateRunning && t.DesiredState == swarm.TaskStateRunning
		if t.ServiceID == service.ID && serves {
			state.running = append(state.running, describe(t.Spec))
			state.taskIDs = append(state.taskIDs, t.ID)
		}
	}

	slices.Sort(state.taskIDs)
	return state
}

// deployment is all that was observed of a mutant's deploy.
type deployment struct {
	mutation
	stateful        []string // see [mutatedProject]
	hasFailed       bool     // the exit code is not 0
	stdout, message string   // the latter is the standard error of a failure
	before, after   stackState
	visits          siteVisits
	outage          error    // why the site does not serve its old rows afterwards
	openPorts       []string // of the database, which an outside client reaches afterwards

	// These count the requests to the registry: all, and those before the site's first failed request.
	pulls, pullsBeforeOutage int
}

// deployMutation deploys a mutant under steady requests. An error means that the test could not observe it.
func (s *mutatedSite) deployMutation(m mutation) (d deployment, err error) {
	d = deployment{mutation: m, stateful: s.project.stateful}
	d.before, err = s.readState()
	if err != nil {
		return d, err
	}

	change, registry := m.Mutant, registryMutation{}
	if m.registry != nil {
		registry = *m.registry
	}
	if registry.isNewImage {
		change, err = s.releaseImage()
		if err != nil {
			return d, err
		}
	}
	if err := s.setRegistryFault(registry.fault); err != nil {
		return d, err
	}

	stopVisits := s.keepVisiting(func() { d.pullsBeforeOutage = s.countRegistryRequests() })
	d.stdout, err = s.deploy(change, append([]string{"--timeout", "3m"}, registry.flags...)...)
	d.visits = stopVisits()
	if failure, ok := errors.AsType[*lab.ClientError](err); ok {
		d.hasFailed, d.message = true, failure.Output
	} else if err != nil {
		return d, err
	}

	// Nothing is waited for: what the exit code says must hold when the command returns.
	d.after, err = s.readState()
	if err != nil {
		return d, err
	}

	d.outage = s.checkRows()
	d.openPorts = s.findOpenPrivatePorts(d.after)
	d.pulls = s.countRegistryRequests()
	return d, s.setRegistryFault(lab.RegistryFault{})
}

// findOpenPrivatePorts returns the addresses at which an outside client reaches the database, under any service name.
func (s *mutatedSite) findOpenPrivatePorts(state stackState) (open []string) {
	for name, service := range state.services {
		if !strings.HasPrefix(name, "db") {
			continue
		}

		for _, port := range service.ports {
			address := fmt.Sprintf("%s:%d", s.lab.Host(s.node()).Addr, port.PublishedPort)
			ctx, cancel := context.WithTimeout(s.lab.T.Context(), 5*time.Second)
			if conn, err := lab.Dial(ctx, lab.ClientNamespace, "tcp", address); err == nil {
				_ = conn.Close()
				open = append(open, address)
			}
			cancel()
		}
	}
	return open
}

// judge returns the verdict on a deploy, and for a bug its reasons. A limit excuses only the harm of a revision that
// went live, or a rollback that is left to the user. A deploy that fails must always leave the site up.
func (d deployment) judge(limits []*deployLimit) (mutantVerdict, []string) {
	harm, problems := d.findHarm(), d.findProblems()
	isExcusable := len(harm) > 0 && !d.hasFailed
	if len(harm) == 0 && d.leavesRollbackToUser() {
		harm = []string{"the revision was not rolled back"}
		isExcusable = true
	}

	if isExcusable && len(problems) == 0 && useDeployLimit(limits, d.Name) {
		return verdictSurvivor, nil
	}

	switch {
	case len(harm)+len(problems) > 0:
		return verdictBug, append(harm, problems...)
	case !d.hasFailed:
		return verdictHarmless, nil
	case d.after.latest.ID == d.before.latest.ID:
		return verdictRefused, nil
	}
	return verdictCaught, nil
}

func (d deployment) leavesRollbackToUser() bool {
	return strings.Contains(d.message, "To take the code and the data back:") || strings.Contains(d.message, " anyway:")
}

// hasReplacedData reports whether the deploy has replaced a task with a volume.
func (d deployment) hasReplacedData() bool {
	return slices.ContainsFunc(d.stateful, func(service string) bool {
		return !slices.Equal(d.before.services[service].taskIDs, d.after.services[service].taskIDs)
	})
}

// findHarm checks that the site serves its old rows, and was interrupted only to replace a task with a volume.
func (d deployment) findHarm() []string {
	replacedData := d.hasReplacedData()
	concernsImage := d.registry != nil || strings.Contains(d.Name, ".image:")
	getsNewImage := d.registry != nil && d.registry.isNewImage && !d.hasFailed

	switch {
	case d.outage != nil:
		return []string{fmt.Sprint("the site does not serve its old rows: ", d.outage)}
	case replacedData && concernsImage && !getsNewImage:
		return []string{"a task was stopped, although there was no new image to run"}
	case d.visits.failed > 0 && !replacedData:
		return []string{fmt.Sprint("a request failed ", d.visits.firstErr)}
	case d.visits.failed > 0 && d.pulls > d.pullsBeforeOutage:
		return []string{"the site was down while a node still asked the registry"}
	}
	return nil
}

// findProblems checks that the exit code says which revision serves, that a failure is explained, and that no private
// port has opened. No limit excuses these.
func (d deployment) findProblems() (problems []string) {
	for _, address := range d.openPorts {
		problems = append(problems, "an outside client reaches the database at "+address)
	}

	latest := d.after.latest
	wantState := cluster.RevisionLive
	if d.hasFailed && latest.ID != d.before.latest.ID {
		wantState = cluster.RevisionFailed
	}
	if latest.State != wantState {
		problems = append(problems, fmt.Sprintf("revision %d is %s, want %s", latest.Number, latest.State, wantState))
	}

	isOnlySlow := d.registry != nil && d.registry.fault.Status == 0
	if isOnlySlow && d.hasFailed {
		problems = append(problems, "the deploy failed, although the registry was only slow")
	}
	if isOnlySlow && d.pulls > registryRequests {
		problems = append(problems, fmt.Sprintf("the registry got %d requests: raise registryRequests", d.pulls))
	}

	if d.hasFailed {
		return slices.Concat(problems, d.checkOldRevisionRuns(), d.checkMessage())
	}

	for name, service := range d.after.services {
		for _, running := range service.running {
			if diff := cmp.Diff(service.spec, running); diff != "" {
				problems = append(problems, "the exit code is 0, but "+name+" runs another spec:\n"+diff)
			}
		}
	}

	return problems
}

func (d deployment) checkOldRevisionRuns() (problems []string) {
	for name, old := range d.before.services {
		now := d.after.services[name]
		if d.leavesRollbackToUser() {
			now.spec = old.spec // judge requires a limit for that; the old tasks must still be the ones that serve
		}

		// A program may exit when its database restarts. It is then waiting for its own restart, and the message says
		// so.
		isRestarting := !slices.Contains(d.stateful, name) && d.hasReplacedData() && len(now.running) == 0 &&
			strings.Contains(d.message, "_"+name+" is down")
		if isRestarting {
			now.running = old.running
		}

		if len(now.running) != len(old.running) {
			problems = append(problems, fmt.Sprintf("%s runs %d tasks, want %d", name, len(now.running),
				len(old.running)))
		} else if diff := cmp.Diff(old.running, now.running) + cmp.Diff(old.spec, now.spec); diff != "" {
			problems = append(problems, "the deploy failed, but "+name+" lacks its old spec:\n"+diff)
		}
	}
	return problems
}

var (
	serviceInMessage = regexp.MustCompile(`(\b|_)(web|worker|db)x?\b`)
	lineInMessage    = regexp.MustCompile(`(compose\.yaml|Dockerfile):\d+`)
	// A mistake that shows only at run time is explained by the last words of a program that has exited, by its
	// sockets, by its health check, or by its route.
	symptomInMessage = regexp.MustCompile(
		`(exit|has failed:)[^|]*\| \S|with code 0|listens on|fails its health check: \S|check within \d|answers? GET`)
	// Those last words are printed once, and that may be during the progress.
	lastWordsInProgress = regexp.MustCompile(`non-zero exit.*\n +\| +\S`)
	// A refused loss is explained by what the stack would lose.
	lossInMessage = regexp.MustCompile(
		`would no longer serve \S|stays in volume \S|(reach|serve) \S+ (at|without)|loses the value`)
)

// checkMessage checks that a failure names the service, or the line of a refused file, and the cause.
func (d deployment) checkMessage() (problems []string) {
	isRefused := d.after.latest.ID == d.before.latest.ID
	isOutsideServices := d.File == "compose.yaml" && !strings.Contains(d.Name, " services.")
	needsService := !isRefused || !isOutsideServices && !lineInMessage.MatchString(d.message)
	if needsService && !serviceInMessage.MatchString(d.message) {
		problems = append(problems, "the message names no service")
	}

	unwrapped := strings.Join(strings.Fields(d.message), " ")
	hasClue := slices.ContainsFunc(d.Clues, func(clue string) bool {
		return regexp.MustCompile(`(?i)(^|\W|_)` + regexp.QuoteMeta(clue) + `(\W|$)`).MatchString(unwrapped)
	})
	hasSymptom := symptomInMessage.MatchString(unwrapped) || lastWordsInProgress.MatchString(d.stdout)
	if !hasClue && !hasSymptom && !lossInMessage.MatchString(unwrapped) {
		problems = append(problems, fmt.Sprintf("the message has neither a symptom nor one of %q", d.Clues))
	}

	return problems
}
