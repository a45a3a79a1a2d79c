package losses

import "shoal.dev/shoal/internal/cluster"

// getsNewRules reports whether s is the first version of old whose files are read by today's rules. s may be nil.
func getsNewRules(old, s *service) bool {
	return s != nil && cluster.HasEarlierRules(old.spec.Labels) && !cluster.HasEarlierRules(s.spec.Labels)
}

// markNewRules sets [Loss.IsFromNewRules] on the losses of a service that [getsNewRules]. Its user may have changed
// nothing, and so would not look for another volume or password.
func markNewRules(old, s *service, found ...Loss) []Loss {
	if !getsNewRules(old, s) {
		return found
	}

	for i := range found {
		found[i].Text += " (this version may read its files differently than the one that has deployed it)"
		found[i].IsFromNewRules, found[i].OnlyWarns = true, false
	}
	return found
}
