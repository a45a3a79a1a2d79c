// Package alertrules decides which alert rules hold at one moment, and words what is wrong. It has the built-in rules
// and interprets those of users.
//
// It remembers nothing. Package reconcile/alert decides when a rule has held long enough, and who is notified.
package alertrules

import (
	"fmt"
	"iter"
	"slices"
	"time"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/monitor/status"
)

// NoMajority names the rule that managers check themselves, because there is no leader while it holds.
const NoMajority = "no-majority"

// DiskRule names the rule that a manager checks itself while its disk keeps it from recording alerts.
const DiskRule = "node-disk"

// builtIns returns the built-in rules with their defaults. A new one needs a line here and a row in
// docs/reference/alerts.md.
func builtIns() []Rule {
	const warning, critical = cluster.AlertWarning, cluster.AlertCritical
	const atOnce, minute = 0, time.Minute

	return []Rule{
		builtIn(NoMajority, critical, minute, "the swarm has no leader", checkedElsewhere),
		builtIn("managers", warning, minute, "a manager cannot be reached", eachNode(managerUnreachable)),
		builtIn("node-down", critical, minute, "a node is down and not drained", eachNode(nodeDown)),
		builtIn("node-clone", warning, atOnce, "two machines claim to be one node", eachNode(nodeClone)),
		builtIn(status.RuleTunnel, critical, atOnce, "a tunnel between nodes is broken", brokenTunnels),
		builtIn(DiskRule, warning, 5*minute, "a disk is over 85 % full", eachNode(nodeDisk)),
		builtIn("node-memory", warning, 5*minute, "under 5 % of memory is available", eachNode(nodeMemory)),
		builtIn("clock", warning, 10*minute, "a node's clock is over 30 s off", eachNode(nodeClock)),
		builtIn("clock-jump", warning, atOnce, "the leader's clock jumped over 10 min", clockJumped),
		builtIn("certificate", warning, 10*minute, "a node's certificate expires soon", eachNode(nodeCertificate)),
		builtIn(status.RuleDown, critical, minute/2, "no task of a service runs", eachService(serviceDown)),
		builtIn(status.RuleShort, warning, 2*minute, "fewer tasks run than should", eachService(serviceShort)),
		builtIn("service-exited", warning, minute, "a server has exited with code 0", eachService(serviceExited)),
		builtIn(status.RuleErrors, warning, atOnce, "5 % of requests failed in 5 min", eachService(serviceErrors)),
		builtIn(status.RuleRestarts, warning, atOnce, "a task failed 5 times in 10 min", eachService(taskRestarts)),
		builtIn("task-memory", warning, 10*minute, "a task is over 95 % of its limit", eachService(taskMemory)),
		builtIn("task-killed", warning, atOnce, "a task ran out of memory", eachService(taskKilled)),
		builtIn(status.RuleSleepKilled, warning, atOnce, "a task was killed to let it sleep", eachService(sleepKilled)),
		builtIn(status.RuleUpdateFailed, warning, atOnce, "an update paused or rolled back", eachService(updateFailed)),
		builtIn(status.RuleJobFailed, warning, atOnce, "a scheduled run failed or was skipped", eachService(jobFailed)),
		builtIn("site-certificate", warning, 10*minute, "a site gets no new certificate", siteCertificates),
		builtIn("dns-lease", warning, minute, "a DNS name cannot be published", eachService(leaseFailed)),
		builtIn("site-lost", critical, minute, "another cluster's DNS lease has expired", eachService(siteLost)),
		builtIn("site-standby", critical, atOnce, "a standby cluster serves a DNS name", eachService(standbyTookOver)),
		builtIn("floating-address", critical, minute/2, "the leader cannot hold an address", floatingAddresses),
		builtIn("balancer", warning, 2*minute, "the load balancer lacks a port", eachService(balancerLacksPort)),
		builtIn("cloud", warning, 5*minute, "AWS or the balancer's webhook fails", cloudFailed),
		builtIn("volume-lost", critical, minute, "a volume's node is lost",
			volumeProblem(cluster.VolumeLost, "is no longer waited for")),
		builtIn("volume-stuck", warning, 5*minute, "a volume cannot leave its node",
			volumeProblem(cluster.VolumeStuck, "is no longer stuck")),
		builtIn("volume-copies", warning, 10*minute, "a volume replica is missing or old",
			volumeProblem(cluster.VolumeUncopied, "has its replicas again")),
		builtIn("volume-backup", warning, 10*minute, "a backup failed or is overdue",
			volumeProblem(cluster.VolumeUnsaved, "has no backup problem any more")),
		builtIn("volume-diverged", warning, atOnce, "a lost node returned with data",
			volumeProblem(cluster.VolumeDiverged, "has no old data left")),
		builtIn("swarm-backup", warning, 10*minute, "cluster state or images not saved", eachRecord(swarmUnsaved)),
		builtIn("backup-protection", warning, 10*minute, "a repository's protection has ended",
			eachRecord(unprotected)),
		builtIn("image-copies", warning, minute, "an image in use lacks copies", eachRecord(imageCopies)),
		builtIn("image-newer", warning, atOnce, "a watched tag has a newer image", eachService(imageNewer)),
		builtIn("image-check", warning, time.Hour, "a watched tag cannot be checked", eachService(imageCheckFailed)),
		builtIn("stack-follow", warning, atOnce, "a stack cannot deploy from Git", eachRecord(stackFollow)),
		builtIn("token-expires", warning, atOnce, "a token has 14 days left", tokensExpire),
		builtIn("ca-expires", warning, 10*minute, "a CA has 180 days left", authoritiesExpire),
		builtIn("registry-login", warning, atOnce, "a registry refuses credentials", eachRecord(registryLoginRefused)),
		builtIn("receiver-failed", warning, minute, "a receiver cannot be reached", eachRecord(receiverFailed)),
	}
}

// Rule is a rule with its current settings.
type Rule struct {
	cluster.AlertRuleStatus
	Check Check
}

// Check returns a rule's verdict on each subject that it watches.
type Check func(w *World) iter.Seq2[cluster.AlertSubject, Verdict]

// Verdict is the result of checking a rule for a subject. The zero Verdict means that it is unknown, which neither
// starts nor ends an alert.
type Verdict struct {
	Holds bool
	// What continues a sentence that begins with the subject: "is down" or, if the rule does not hold, "is up again".
	What string
	// Why gives the cause or the way out.
	Why string
	// Cause, if set, identifies one of a few faults. Receivers hear of each one, even while the alert already fires.
	Cause string
	// Critical raises the rule's level.
	Critical bool
	// Wait replaces the rule's duration if it is longer.
	Wait time.Duration
	// Urgent makes Wait replace the rule's duration even if it is shorter.
	Urgent bool
}

// Known reports whether there was enough information for a verdict.
func (v Verdict) Known() bool { return v.What != "" }

func unknown() Verdict { return Verdict{} }

func fine(what string) Verdict { return Verdict{What: what} }

func problem(format string, args ...any) Verdict {
	return Verdict{Holds: true, What: fmt.Sprintf(format, args...)}
}

func (v Verdict) because(why string) Verdict {
	v.Why = why
	return v
}

func builtIn(name string, level cluster.AlertLevel, wait time.Duration, condition string, check Check) Rule {
	spec := cluster.AlertRuleSpec{Name: name, Level: level, For: wait}
	return Rule{cluster.AlertRuleStatus{Spec: spec, BuiltIn: true, Condition: condition}, check}
}

// All returns the built-in rules, then those of users by name. It includes the rules that are off.
func All(snap *store.Snapshot) []Rule {
	rules := builtIns()
	for stored := range store.List[*cluster.AlertRule](snap) {
		if i := indexOf(rules, stored.Spec.Name); i >= 0 {
			rules[i].Spec = stored.Spec
		} else if rule, err := userRule(stored.Spec); err == nil { // otherwise it is a newer version's
			rules = append(rules, rule)
		}
	}
	return rules
}

// Find returns the rule of the given name.
func Find(snap *store.Snapshot, name string) (Rule, bool) {
	rules := All(snap)
	if i := indexOf(rules, name); i >= 0 {
		return rules[i], true
	}
	return Rule{}, false
}

func indexOf(rules []Rule, name string) int {
	return slices.IndexFunc(rules, func(r Rule) bool { return r.Spec.Name == name })
}

// CheckCondition returns an error if a user's rule has no valid condition, or a built-in rule has one.
func CheckCondition(spec cluster.AlertRuleSpec) error {
	if indexOf(builtIns(), spec.Name) < 0 {
		_, err := userRule(spec)
		return err
	}

	if spec.Service+spec.Node+spec.Above+spec.Below != "" {
		return fmt.Errorf("rule %s is built in and its condition is fixed: create a rule of another name, "+
			"or exempt a service or node with the label %s=off", spec.Name, cluster.LabelAlert)
	}
	return nil
}

func checkedElsewhere(*World) iter.Seq2[cluster.AlertSubject, Verdict] {
	return func(func(cluster.AlertSubject, Verdict) bool) {}
}

// eachRecord returns a check that watches all records of a kind.
func eachRecord[T cluster.Object](judge func(*World, T) (cluster.AlertSubject, Verdict)) Check {
	return func(w *World) iter.Seq2[cluster.AlertSubject, Verdict] {
		return func(yield func(cluster.AlertSubject, Verdict) bool) {
			for record := range store.List[T](w.snap) {
				if !yield(judge(w, record)) {
					return
				}
			}
		}
	}
}

func eachNode(judge func(*World, *cluster.Node) Verdict) Check {
	return eachRecord(func(w *World, n *cluster.Node) (cluster.AlertSubject, Verdict) {
		subject := cluster.AlertSubject{Kind: cluster.KindNode, ID: n.ID, Name: nodeName(n)}
		switch {
		case cluster.AlertsOff(n.Spec.Labels):
			return subject, fine("is exempt from alerts")
		case n.Status.Message == cluster.NodeLeftMessage && n.ManagerStatus == nil:
			return subject, fine("left the swarm")
		}
		return subject, judge(w, n)
	})
}

func eachService(judge func(*World, *service) Verdict) Check {
	return eachRecord(func(w *World, s *cluster.Service) (cluster.AlertSubject, Verdict) {
		subject := cluster.AlertSubject{
			Kind:  cluster.KindService,
			ID:    s.ID,
			Name:  s.Spec.Name,
			Stack: s.Spec.Labels[cluster.LabelStack],
		}
		if cluster.AlertsOff(s.Spec.Labels) {
			return subject, fine("is exempt from alerts")
		}
		return subject, judge(w, w.services[s.ID])
	})
}
