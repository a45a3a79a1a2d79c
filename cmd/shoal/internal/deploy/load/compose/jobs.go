package compose

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"shoal.dev/shoal/internal/cluster"
)

// A top-level job has the keys of a service, and the two share their names. So a job is read as a service with
// jobMarker, and gets variables, merges, include and extends like one.
const jobMarker = "x-shoal-job"

// missedFireDeadlines holds the value of [cluster.LabelDeadline] for each value of missed_fires.
var missedFireDeadlines = map[string]string{"one": "168h", "skip": "1m"}

// moveJobs moves the jobs in a file's top-level mapping into its services, on the same lines. It leaves a malformed
// section to the loader.
func moveJobs(top *yaml.Node) {
	jobsKey, jobs := findEntry(top, "jobs")
	servicesKey, services := findEntry(top, "services")
	isSection := func(n *yaml.Node) bool { return n == nil || n.Kind == yaml.MappingNode || n.Tag == "!!null" }
	if jobs == nil || !isSection(resolveNode(jobs)) || !isSection(resolveNode(services)) {
		return
	}

	scalar := func(text string) *yaml.Node {
		n := &yaml.Node{Line: jobsKey.Line}
		n.SetString(text)
		return n
	}

	// The nodes are copied, because an alias elsewhere may refer to them.
	all := &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map"}
	if n := resolveNode(services); n != nil && n.Kind == yaml.MappingNode {
		all.Tag, all.Content = n.Tag, slices.Clone(n.Content)
	}
	for name, job := range mappingPairs(jobs) {
		marked := *resolveNode(job)
		if marked.Kind == yaml.MappingNode {
			marked.Content = append(slices.Clip(marked.Content), scalar(jobMarker), scalar("true"))
		}
		all.Content = append(all.Content, name, &marked)
	}

	for _, key := range []*yaml.Node{jobsKey, servicesKey} {
		if i := slices.Index(top.Content, key); i >= 0 {
			top.Content = slices.Delete(top.Content, i, i+2)
		}
	}
	top.Content = append(top.Content, scalar("services"), all)
}

// separateJobs undoes [moveJobs] in a merged document.
func separateJobs(doc map[string]any) {
	services := mappingAt(doc, "services")
	for name := range services {
		if job := mappingAt(services, name); job[jobMarker] != nil {
			delete(job, jobMarker)
			delete(services, name)
			setEntry(doc, "jobs", name, job)
		}
	}
}

// IsJob reports whether the files declare the service under `jobs`.
func (o Outline) IsJob(service string) bool {
	return mappingAt(o.document, "services", service)[jobMarker] != nil
}

// ForbidsManualRun reports whether a job has `manual: false`.
func (o Outline) ForbidsManualRun(job string) bool {
	return castValue(mappingAt(o.document, "services", job, "triggers")["manual"], asBool) == false
}

// convertJobs makes a scheduled job of each job with a schedule. Any other job becomes a service without replicas, for
// `compose run`.
func (a *adapter) convertJobs() {
	jobs := slices.DeleteFunc(a.serviceNames(), func(name string) bool { return a.takeKey(name, jobMarker) == nil })
	for _, name := range jobs {
		a.checkJob(name)
		triggers := mappingOf(a.lastValue(name, "triggers"))
		a.takeKey(name, "triggers")
		a.checkTriggers(name, triggers)

		a.setDeployDefault(name, "none", "restart_policy", "condition")
		if schedules := asList(triggers["schedule"]); len(schedules) > 0 && schedules[0] != nil {
			a.convertSchedule(name, schedules[0])
		} else {
			a.setDeployDefault(name, 0, "replicas")
		}
	}
}

// refuseInJob records an error about the key at path in a job.
func (a *adapter) refuseInJob(name, problem string, path ...string) {
	path = append([]string{name}, path...)
	a.refuse(fmt.Sprintf("jobs.%s: %s", strings.Join(path, "."), problem), path...)
}

// checkJob refuses what would make a job a service, or make a service wait for a job that no deploy runs.
func (a *adapter) checkJob(name string) {
	for _, file := range a.sources {
		if s := mappingAt(file.written, "services", name); s != nil && s[jobMarker] == nil {
			a.refuseInJob(name, "a job and a service cannot share a name or extend each other")
		}
	}

	for _, key := range []string{"deploy", "restart", "scale"} {
		if a.takeKey(name, key) != nil {
			a.refuseInJob(name, "only a service has this key: write one with deploy.mode: replicated-job", key)
		}
	}

	for _, other := range a.serviceNames() {
		if slices.Contains(listSources(a.lastValue(other, "depends_on")), name) {
			a.refuse(fmt.Sprintf("%s cannot depend on job %s: make that a service, or a pre_start hook", other, name),
				other, "depends_on", name)
		}
	}
}

func (a *adapter) checkTriggers(name string, triggers map[string]any) {
	if triggers["manual"] == nil && triggers["schedule"] == nil {
		a.refuseInJob(name, "write {manual: true}, or a schedule", "triggers")
	}

	for key, v := range triggers {
		switch {
		case key == "manual":
			if _, err := asBool(a.text(v)); err != nil {
				a.refuseInJob(name, "it must be true or false", "triggers", key)
			}
		case key == "schedule" && len(asList(v)) > 1:
			a.refuseInJob(name, "a job has one schedule: add a job for each of the others", "triggers", key)
		case key != "schedule" && !strings.HasPrefix(key, "x-"):
			a.refuseInJob(name, "the keys are manual and schedule", "triggers", key)
		}
	}
}

// convertSchedule turns an entry of a job's schedule, in short or long form, into labels.
func (a *adapter) convertSchedule(name string, entry any) {
	schedule := map[string]any{"cron": "", "missed_fires": "one"}
	maps.Copy(schedule, mappingOf(entry))
	if mappingOf(entry) == nil {
		schedule["cron"] = entry
	}

	a.setDeployDefault(name, "replicated-job", "mode")
	for key, v := range schedule {
		switch value := a.text(v); {
		case key == "cron":
			a.setLabel(name, cluster.LabelSchedule, value)
		case key == "timezone":
			a.setLabel(name, cluster.LabelSchedule+".timezone", value)
		case key == "missed_fires" && missedFireDeadlines[value] != "":
			a.setLabel(name, cluster.LabelDeadline, missedFireDeadlines[value])
		case key == "concurrency" && value == cluster.ConcurrencyForbid, strings.HasPrefix(key, "x-"):
		default:
			a.refuseInJob(name, strconv.Quote(value)+" is refused: a schedule has cron, timezone, "+
				"concurrency: forbid, and missed_fires: one or skip", "triggers", "schedule", "0", key)
		}
	}
}
