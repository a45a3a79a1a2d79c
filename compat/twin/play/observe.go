package play

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"shoal.dev/shoal/compat/twin/history"
	"shoal.dev/shoal/compat/twin/judge"
	"shoal.dev/shoal/lab"
)

// portTimeout is how long a visitor waits. A closed port refuses him at once.
const portTimeout = 3 * time.Second

// observation is what a side shows at one moment.
type observation struct {
	facts     judge.Facts
	processes []process
	// runs has the totals of the jobs, of which facts has the part since the step before.
	runs map[string]int
}

// count returns the number of a service's processes.
func (o observation) count(service string) int {
	n, _ := strconv.Atoi(o.facts[judge.NewFact(service, judge.Running)])
	return n
}

// isComparable reports false for a service of which no fact is certain. One that the release has broken may crash again
// at any moment, and its files are compared again after the fix.
func (s *side) isComparable(name string) bool {
	service := s.state.FindService(name)
	if service == nil {
		return true
	}
	return !service.Running().Has("broken") && !s.state.RunsByChance(service)
}

func (s *side) observe(ctx context.Context) (observation, error) {
	processes, err := listProcesses()
	if err != nil {
		return observation{}, err
	}

	o := observation{facts: s.copyEvents(), processes: processes, runs: s.witness.countRuns()}
	if work := s.witness.listWork(); len(work) > 0 {
		o.facts[judge.Acknowledged] = strings.Join(work, " ")
	}

	for _, service := range s.state.Services() {
		if !s.isComparable(service.Name) {
			continue
		}

		own := slices.DeleteFunc(slices.Clone(processes), func(p process) bool { return p.subject != service.Name })
		if err := addProcessFacts(o.facts, service.Name, own); err != nil {
			return observation{}, err
		}

		if !s.state.MovesByChance(service) {
			setCount(o.facts, service.Name, judge.Starts, s.countNew(own, func(p process) any { return p.pid }))
		}
		if !s.state.IsSwarm { // where every task has a host name of its own
			hostName := func(p process) any { return p.env["HOSTNAME"] }
			setCount(o.facts, service.Name, judge.Renames, s.countNew(own, hostName))
		}

		setCount(o.facts, service.Name, judge.Runs, o.runs[service.Name]-s.last.runs[service.Name])
		s.addPortFacts(ctx, o.facts, service) // also without the option, since a removed port must close
	}
	return o, nil
}

// countNew returns how many of the processes have a key that none had after an earlier step.
func (s *side) countNew(processes []process, key func(process) any) (count int) {
	for _, p := range processes {
		if !slices.ContainsFunc(s.seen, func(old process) bool { return key(old) == key(p) }) {
			count++
		}
	}
	return count
}

// keep makes an observation the end of the current step.
func (s *side) keep(o observation) {
	s.last = o
	s.seen = append(s.seen, o.processes...)
}

func setCount(facts judge.Facts, subject, name string, count int) {
	if count > 0 {
		facts[judge.NewFact(subject, name)] = strconv.Itoa(count)
	}
}

// addProcessFacts adds how many processes a subject has, and their releases and files. Replicas have no order, so each
// fact is a sorted list of what all of them have.
func addProcessFacts(facts judge.Facts, subject string, processes []process) error {
	words := map[judge.Fact][]string{}
	for _, p := range processes {
		release := judge.NewFact(subject, judge.Release)
		words[release] = append(words[release], p.describeRelease())

		files, err := p.readMarks()
		if err != nil {
			return fmt.Errorf("read the files of %s: %w", subject, err)
		}
		for file, marks := range files {
			fact := judge.NewFact(subject, judge.File, file)
			words[fact] = append(words[fact], marks...)
		}
	}

	setCount(facts, subject, judge.Running, len(processes))
	for fact, list := range words {
		if len(list) > 0 {
			facts[fact] = strings.Join(slices.Sorted(slices.Values(list)), " ")
		}
	}
	return nil
}

// addPortFacts adds whether an outside client reaches a service on any host, and the user on the first host's loopback.
func (s *side) addPortFacts(ctx context.Context, facts judge.Facts, service *history.Service) {
	for _, host := range s.listLiveHosts() {
		if answers(ctx, lab.ClientNamespace, host.Addr, service) {
			setCount(facts, service.Name, judge.Port, 1)
			break
		}
	}

	if !s.state.IsSwarm && answers(ctx, s.lab.Host(1).Namespace, "127.0.0.1", service) {
		setCount(facts, service.Name, judge.Loopback, 1)
	}
}

// answers reports whether the service itself answers on its published port.
func answers(ctx context.Context, namespace, addr string, service *history.Service) bool {
	url := fmt.Sprintf("http://%s:%d/", addr, service.Port)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return false
	}

	response, err := lab.HTTPClient(namespace, portTimeout).Do(request)
	if err != nil {
		return false
	}
	defer response.Body.Close()

	page, err := io.ReadAll(response.Body)
	return err == nil && strings.TrimSpace(string(page)) == service.Name
}
