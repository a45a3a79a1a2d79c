package view

import (
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
	"shoal.dev/shoal/internal/cluster/store"
	"shoal.dev/shoal/internal/control/stack/rollout"
	"shoal.dev/shoal/internal/volume/homes"
)

// factRules lists the alert rules that state a fact which no row shows. Others watch a figure that may soon fall.
var factRules = []string{
	"managers", "clock", "certificate", "site-certificate", "dns-lease", "site-lost", "site-standby",
	"floating-address", "balancer", "cloud", "receiver-failed", "backup-protection",
}

// volumeRules holds the alert rule for each kind of [cluster.VolumeProblem].
var volumeRules = map[string]string{
	cluster.VolumeLost:     "volume-lost",
	cluster.VolumeStuck:    "volume-stuck",
	cluster.VolumeUncopied: "volume-copies",
	cluster.VolumeUnsaved:  "volume-backup",
	cluster.VolumeDiverged: "volume-diverged",
}

// isProblem reports whether an alert holds, and is worth showing even if it has not fired yet.
func isProblem(a *cluster.AlertInfo) bool {
	return a.EndedAt.IsZero() && (a.Firing() || slices.Contains(factRules, a.Rule))
}

// findConcerns adds to the census the problems of volumes, and what keeps a service with all its tasks from being ok.
func (s *Swarm) findConcerns() {
	c := &s.census
	for a := range store.List[*cluster.Alert](s.Records) {
		if a.Subject.Kind == cluster.KindService && isProblem(&a.AlertInfo) {
			c.concerns[a.Subject.Name] = append(c.concerns[a.Subject.Name], a.Subject.ID)
		}
	}

	for v := range store.List[*cluster.Volume](s.Records) {
		problems := s.describeUnmigrated(v)
		for _, p := range homes.Problems(s.Records, v, s.Now) {
			problems = append(problems, describeVolumeProblem(v, p))
		}
		if len(problems) == 0 {
			continue
		}

		c.volumeProblems = append(c.volumeProblems, problems...)
		for _, u := range v.Users {
			c.concerns[u.Service] = append(c.concerns[u.Service], v.ID)
		}
	}
}

// describeUnmigrated returns a problem for each stack whose code is newer than the volume's restored data.
func (s *Swarm) describeUnmigrated(v *cluster.Volume) (problems []cluster.AlertInfo) {
	if v.Restored.At.IsZero() {
		return nil
	}

	for _, owner := range v.Owners {
		stack, isStack := strings.CutPrefix(owner, cluster.StackOwner(""))
		if !isStack || !slices.Contains(rollout.ListUnmigrated(s.Records, stack), v.Name) {
			continue
		}

		a := cluster.AlertInfo{Rule: "volume-unmigrated", Level: cluster.AlertCritical, Since: v.Restored.At}
		a.Subject = cluster.AlertSubject{Kind: cluster.KindVolume, ID: v.ID}
		a.Subject.Name, a.Subject.Stack = v.Name, stack
		a.What = "The restored data of " + v.Name + " is older than the code"
		a.Why = "Deploy " + stack + " again to run the migrations."
		problems = append(problems, a)
	}
	return problems
}

func describeVolumeProblem(v *cluster.Volume, p cluster.VolumeProblem) cluster.AlertInfo {
	a := cluster.AlertInfo{Rule: volumeRules[p.Kind], Level: cluster.AlertWarning}
	a.Subject = cluster.AlertSubject{Kind: cluster.KindVolume, ID: v.ID}
	a.Subject.Name, a.Subject.Stack = v.Subject()
	a.What, a.Why, _ = strings.Cut(p.Text, ". ")
	if p.Kind == cluster.VolumeLost {
		a.Level = cluster.AlertCritical
	}
	return a
}
