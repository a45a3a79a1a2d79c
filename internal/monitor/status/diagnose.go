package status

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/moby/moby/api/types/swarm"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/intent"
	"shoal.dev/shoal/internal/lib/text"
)

const (
	// maxFindings bounds a diagnosis. Each of a thousand replicas may fail with its own words.
	maxFindings = 5
	// RollbackMemory is how long the failure of an update is reported after its rollback.
	RollbackMemory = time.Hour
	// maxListedVariables is how many variables a finding names.
	maxListedVariables = 3
)

// Evidence is the part of a store's snapshot that a diagnosis reads.
type Evidence interface {
	intent.Records
	SideTasks(serviceID string) iter.Seq[*cluster.Task]
	TasksByNode(nodeID string) iter.Seq[*cluster.Task]
	IngressNetwork() (*cluster.Network, bool)
	TaskPlatforms(*swarm.TaskSpec) []swarm.Platform
	NodePlatforms() []swarm.Platform
	DescribeMissingAddress(*cluster.Service) string
	HasUsablePort(*cluster.Service) bool
	Swarm() *cluster.Swarm
	RestorableCheckpoints(stack string) iter.Seq2[*cluster.Volume, cluster.Checkpoint]
	Revisions(stack string) []*cluster.Config
	VariablesForDeploy(stack string) *cluster.Variables
	Edge() *cluster.Edge
	Certificate(host string) (*cluster.Certificate, bool)
}

// Diagnose returns what is wrong with a service, the most telling finding first. It returns nothing for a service that
// serves, or whose tasks are merely starting. A caller that judges the service's current spec must skip the findings
// that are [cluster.Finding.IsOutdated].
func Diagnose(snap Evidence, s *cluster.Service, now time.Time) []cluster.Finding {
	slots := listSlots(snap, s)
	d := &diagnosis{snap: snap, service: s, now: now}
	d.ports, d.starts = findExpectedPorts(snap, s), newStartClock(slots, now)
	in := settleSleep(snap, intent.Of(snap, s, now), slots, now)

	d.checkRolledBackTasks(slots)
	d.checkUpdate()
	switch wait := describeWait(s); {
	case in.Reason.IsAboutSleep() && in.Trouble != "":
		d.add(cluster.FindingWaiting, "it cannot wake: "+in.Trouble)
	case wait != "":
		d.add(cluster.FindingWaiting, wait) // each pending task would only repeat it
	default:
		for _, slot := range slots {
			hasFailedToWake := in.Reason == intent.Waking && slot.hasJustFailed()
			if !in.Reason.IsAboutSleep() || hasFailedToWake ||
				(in.Reason == intent.Asleep && slot.isBlocked(snap, in)) {
				d.checkSlot(slot)
			}
		}
	}
	d.checkRecentRevision()
	d.checkKilledTasks(slots, in)
	d.checkWarnings(slots)
	if lost := describeLostTraffic(snap, slots); lost != "" {
		d.add(cluster.FindingWarning, lost+": "+tunnelAdvice)
	}
	d.checkLastRun()
	d.checkCertificates()
	if missing := snap.DescribeMissingAddress(s); missing != "" {
		d.add(cluster.FindingNoAddress, missing)
	}

	slices.SortStableFunc(d.findings, func(a, b cluster.Finding) int { return cmp.Compare(rank(a), rank(b)) })
	return d.findings[:min(len(d.findings), maxFindings)]
}

// DescribeCause returns the most telling finding about a service's tasks, or "". It is for alerts, which have one line.
func DescribeCause(snap Evidence, s *cluster.Service, now time.Time) string {
	findings := Diagnose(snap, s, now)
	i := slices.IndexFunc(findings, IsCause)
	if i < 0 {
		return ""
	}

	cause := findings[i].String()
	for _, f := range findings {
		if f.Kind == cluster.FindingNewCrash {
			cause += "; " + f.Message
		}
	}
	return cause
}

// IsCause reports whether a finding can explain why a service lacks a task that serves.
func IsCause(f cluster.Finding) bool { return rank(f) < rankRemark }

// The ranks of findings. A lower one comes first.
const (
	rankCause = iota // it says what to change
	rankExit
	rankNodeDown
	rankScheduling
	rankOutdated
	rankWaiting
	rankRemark // it explains no missing task
)

func rank(f cluster.Finding) int {
	switch {
	case f.Kind == cluster.FindingCertificate, f.Kind == cluster.FindingIdlePort, f.Kind == cluster.FindingFailedRun,
		f.Kind == cluster.FindingNoAddress, f.Kind == cluster.FindingNewCrash, f.Kind == cluster.FindingKilled,
		f.Kind == cluster.FindingWarning:
		return rankRemark
	case f.Kind == cluster.FindingWaiting:
		return rankWaiting
	case f.IsOutdated:
		return rankOutdated
	case f.Kind == cluster.FindingScheduling:
		return rankScheduling
	case f.Kind == cluster.FindingNodeDown:
		return rankNodeDown
	case f.Kind == cluster.FindingExit:
		return rankExit
	}
	return rankCause
}

// diagnosis collects the findings of one service.
type diagnosis struct {
	snap     Evidence
	service  *cluster.Service
	now      time.Time
	ports    expectedPorts
	starts   startClock
	findings []cluster.Finding

	// causes holds what tasks have reported so far, so that replicas with one cause yield one finding.
	causes map[taskCause]bool
	// nodePlatforms is read on first use, since that takes a pass over all nodes.
	nodePlatforms []swarm.Platform
}

func (d *diagnosis) add(kind cluster.FindingKind, message string) {
	d.findings = append(d.findings, cluster.Finding{Kind: kind, Message: message})
}

// checkUpdate adds why an update creates no task, which leaves no task to ask.
func (d *diagnosis) checkUpdate() {
	reason := cluster.RoomWait(d.service.UpdateStatus)
	if reason == "" {
		return
	}

	if mismatch := d.describePlatformMismatch(&d.service.Spec.TaskTemplate); mismatch != "" {
		d.add(cluster.FindingPlatform, mismatch)
		return
	}
	d.add(cluster.FindingScheduling, "its update waits for room: "+reason)
}

// checkRecentRevision names the revision after which the service's tasks have begun to crash. Nothing goes back by
// itself once a revision is live, because a script may have migrated the data since.
func (d *diagnosis) checkRecentRevision() {
	stack := d.snap.StackOf(d.service)
	if stack == nil || len(stack.Outcomes) == 0 {
		return
	}

	o := stack.Latest()
	if !slices.Contains(o.Changed, d.service.Spec.Name) || d.now.Sub(o.LiveAt) > RollbackMemory {
		return
	}

	isCrash := func(f cluster.Finding) bool {
		return !f.IsOutdated && (f.Kind == cluster.FindingExit || f.Kind == cluster.FindingOutOfMemory)
	}
	update := cmp.Or(d.service.UpdateStatus, &swarm.UpdateStatus{})
	wasUpdatedSince := update.StartedAt != nil && update.StartedAt.After(o.LiveAt) // by hand, and as likely the cause
	if !wasUpdatedSince && slices.ContainsFunc(d.findings, isCrash) {
		d.add(cluster.FindingNewCrash,
			fmt.Sprintf("it crashes since revision %d changed it; %s", o.Number, d.describeWayBack(stack.ID, o.Number)))
	}
}

// describeWayBack says how to take a stack's latest revision back.
func (d *diagnosis) describeWayBack(stack string, revision int) string {
	variables, isAll := d.findChangedVariables(stack)
	if isAll {
		return fmt.Sprintf("to go back, store the earlier value of %s, which a rollback would not do", variables)
	}

	advice := "to go back, run: shoal stack rollback " + stack
	for _, c := range d.snap.RestorableCheckpoints(stack) {
		if c.Before == revision {
			advice += fmt.Sprintf(" (if it has migrated the data, add --with-data --before %d)", revision)
			break
		}
	}

	if variables != "" {
		advice += "; that keeps the new value of " + variables
	}
	return advice
}

// findChangedVariables lists the stored variables that a stack's latest revision has changed and that a rollback keeps.
// It also reports whether the revision has changed nothing else for the service.
func (d *diagnosis) findChangedVariables(stack string) (list string, isAll bool) {
	stored, configs := d.snap.VariablesForDeploy(stack), d.snap.Revisions(stack)
	if len(configs) < 2 || stored.Number == 0 {
		return "", false
	}

	earlier, earlierErr := cluster.ParseRevision(&configs[len(configs)-2].Spec)
	latest, latestErr := cluster.ParseRevision(&configs[len(configs)-1].Spec)
	if cmp.Or(earlierErr, latestErr) != nil || earlier.Variables == nil || latest.Variables == nil {
		return "", false
	}

	var names []string
	undeployed := stored.ChangedSince(*latest.Variables)
	for _, id := range stored.ChangedSince(*earlier.Variables) {
		_, goesBack := earlier.Variables.FindImageVariable(id)
		if !goesBack && !slices.Contains(undeployed, id) {
			names = append(names, id.String())
		}
	}
	if len(names) == 0 {
		return "", false
	}

	had, has := earlier.Services[d.service.Spec.Name], latest.Services[d.service.Spec.Name]
	hasSameFiles := slices.Equal(earlier.Files, latest.Files) && slices.Equal(earlier.Attachments, latest.Attachments)
	return text.ListSome(names, maxListedVariables), hasSameFiles && cluster.ImageOf(&had) == cluster.ImageOf(&has)
}

// checkKilledTasks adds that a task had to be killed as it fell asleep, or when it was replaced a short time ago.
func (d *diagnosis) checkKilledTasks(slots []Slot, in intent.Intent) {
	t := FindKill(d.service, slots)
	if t == nil {
		return
	}

	// Docker does not mention a kill after an update, and so neither does the compatibility mode swarm.
	isRecent := cluster.IsComposeMode(d.service.Spec.Labels) && d.now.Sub(t.EndedAt) <= RollbackMemory
	if isRecent || in.Reason.IsAboutSleep() {
		d.add(cluster.FindingKilled, t.Finding.Message)
	}
}

// checkLastRun adds the failure of a scheduled job's last finished run.
func (d *diagnosis) checkLastRun() {
	if d.service.Schedule == nil {
		return
	}

	for _, run := range slices.Backward(d.service.Schedule.Runs) {
		switch run.Result {
		case cluster.RunComplete:
			return
		case cluster.RunFailed:
			d.add(cluster.FindingFailedRun, fmt.Sprintf("its last run (number %d) failed: %s", run.Run, run.Reason))
			return
		}
	}
}

// checkCertificates adds the host names for which browsers get no valid certificate, once the edge knows why.
func (d *diagnosis) checkCertificates() {
	if d.snap.Edge() == nil {
		return
	}

	for _, host := range d.service.HTTPSHosts() {
		cert, ok := d.snap.Certificate(host)
		if ok && cert.Problem != "" && d.now.After(cert.NotAfter) {
			d.add(cluster.FindingCertificate, fmt.Sprintf("has no certificate for %s: %s", host, cert.Problem))
		}
	}
}
