package doctor

import (
	"cmp"
	"context"

	"github.com/moby/moby/api/types/system"
)

// CrunErrorKey is the key of crun's latest error in the status of that runtime, in GET /info.
const CrunErrorKey = "lastError"

// checkCrun lists the containers that fall back to runc. That is intended, and costs only CPU time.
func checkCrun(_ context.Context, f *Facts) []Finding {
	var findings []Finding
	for _, fallback := range f.RuncFallbacks {
		findings = append(findings, okFinding("crun", "falls back to runc for %s", fallback)...)
	}
	return findings
}

// explainCrunFailure returns the warning for a crun that cannot run even the trial's plain container.
func (t ContainerTrial) explainCrunFailure(ctx context.Context) []Finding {
	var info system.Info
	_ = t.call(ctx, "GET /info", nil, &info) // the warning holds without a cause, which older daemons do not report
	cause := cmp.Or(info.Runtimes["crun"].Status[CrunErrorKey], "crun has not run a container with default settings")

	return finding(CheckContainer, Warning, "", `containers fall back to runc, which is slower: %s; `+
		`set "default-runtime": "runc" in daemon.json to stop trying crun`, cause)
}
