package node

import (
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"shoal.dev/shoal/internal/lib/httppipe"
	"shoal.dev/shoal/internal/monitor/doctor"
	"shoal.dev/shoal/internal/network/balance"
	"shoal.dev/shoal/internal/network/overlay"
)

const (
	// KernelTrialArg asks shoald for the result of [TryKernel].
	KernelTrialArg = doctor.KernelTrialArg

	// kernelTrialTimeout leaves time to load the kernel's modules.
	kernelTrialTimeout = 30 * time.Second
)

// TryKernel makes the trial behind the check "rules". It needs root, and no daemon.
func TryKernel(ctx context.Context) *doctor.KernelTrial {
	ctx, cancel := context.WithTimeout(ctx, kernelTrialTimeout)
	defer cancel()

	var failure *overlay.TrialError
	switch {
	case !errors.As(overlay.TryKernel(ctx), &failure):
		return &doctor.KernelTrial{WireGuard: true}
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		return &doctor.KernelTrial{Step: string(failure.Step), Error: failure.Err.Error(), TimedOut: true}
	case failure.Step == overlay.StepRewrites: // a single node needs neither this step nor the next
		return &doctor.KernelTrial{SingleNodeCause: failure.Err.Error()}
	case failure.Step == overlay.StepWireGuard: // the last step; shoal-wireguard stands in
		return &doctor.KernelTrial{}
	}

	return &doctor.KernelTrial{
		Step:         string(failure.Step),
		Error:        failure.Err.Error(),
		NoEgressHook: errors.Is(failure, balance.ErrNoEgressHook),
	}
}

// tryContainer makes the check "container" and then, with withBuild, tries a build. Callers take turns, and one who has
// left by then is skipped.
func (n *localNode) tryContainer(ctx context.Context, withBuild bool) []doctor.Finding {
	program, err := n.readOwnInit()
	if err != nil {
		return []doctor.Finding{{
			Check: doctor.CheckContainer,
			Level: doctor.Warning,
			Found: "not tried: " + err.Error(),
		}}
	}

	n.trialMu.Lock()
	defer n.trialMu.Unlock()
	if ctx.Err() != nil {
		return nil
	}

	// The daemon may have no socket that it can use itself.
	transport := httppipe.NewTransport(&http.Server{Handler: n.api, ReadHeaderTimeout: headerTimeout})
	trial := doctor.ContainerTrial{Name: "shoal-doctor-trial", Engine: transport, Init: program}
	report := doctor.Report{Findings: doctor.ThisHost().TryContainer(ctx, trial)}
	if !withBuild || report.Failed() || ctx.Err() != nil { // a build's step is a container too
		return report.Findings
	}
	return append(report.Findings, doctor.TryBuild(ctx, trial)...)
}

// readOwnInit returns shoal-init, which "init-path" need not name.
func (n *localNode) readOwnInit() ([]byte, error) {
	const name = "shoal-init"
	if filepath.Base(n.cfg.InitPath) == name {
		return os.ReadFile(n.cfg.InitPath)
	}

	self, err := os.Executable()
	if err != nil {
		return nil, err
	}

	return os.ReadFile(filepath.Join(filepath.Dir(self), name))
}
