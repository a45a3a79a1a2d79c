package dryrun

import "shoal.dev/shoal/internal/cluster"

// summarizePreviewRules has digests in place of the logins and the scripts.
func summarizePreviewRules(r *cluster.PreviewRules) (string, any) {
	digest := func(text string) string { return cluster.ShortDigest("sha256:" + cluster.HashToken(text)) }

	spec := r.Clone().(*cluster.PreviewRules).Spec
	for i, login := range spec.Logins {
		spec.Logins[i] = digest(login)
	}
	for service, script := range spec.Scrub {
		spec.Scrub[service] = digest(script)
	}
	return r.ID, spec
}

func summarizePreview(p *cluster.Preview) (string, any) {
	return p.ID, struct{ State cluster.PreviewState }{p.State}
}
