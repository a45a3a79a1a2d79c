package setup

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"slices"

	"shoal.dev/shoal/internal/lib/release"
	"shoal.dev/shoal/internal/monitor/doctor"
)

// trials makes the checks that need a release's own programs. The zero value, for a shoald whose self-test
// gives no result, finds nothing.
type trials struct {
	kernel *doctor.KernelTrial
	init   []byte // the release's shoal-init
}

// startTrials lets the shoald in dir try the kernel.
func (m *Machine) startTrials(ctx context.Context, dir string) trials {
	output, _ := m.run(ctx, filepath.Join(dir, "shoald"), doctor.KernelTrialArg) // the output tells
	kernel := doctor.ParseKernelTrial(output)
	if kernel == nil {
		m.warnings = append(m.warnings, doctor.Finding{
			Check: doctor.CheckRules + ", " + doctor.CheckContainer,
			Level: doctor.Warning,
			Found: "not tried, since shoald's self-test gave no result",
		})
		return trials{}
	}

	program, _ := os.ReadFile(filepath.Join(dir, "shoal-init")) // without it, the container fails
	return trials{kernel: kernel, init: program}
}

// checkRules returns the problems of the check "rules".
func (m *Machine) checkRules(ctx context.Context, t trials) []doctor.Finding {
	if t.kernel == nil || (t.kernel.Step == "" && t.kernel.SingleNodeCause == "") {
		return nil
	}

	return problemsOf(m.examine(ctx, doctor.Facts{Trial: t.kernel}).Findings, doctor.CheckRules)
}

// checkContainer returns the problems of the check "container", with whichever daemon is running.
func (m *Machine) checkContainer(ctx context.Context, t trials) []doctor.Finding {
	if t.kernel == nil {
		return nil
	}

	return problemsOf(m.tryContainer(ctx, m.newContainerTrial(t)), doctor.CheckContainer)
}

// checkBuild warns if the running daemon cannot build an image. That stops nothing, since a host may build nothing.
func (m *Machine) checkBuild(ctx context.Context, t trials) {
	if t.kernel == nil {
		return
	}

	m.warnings = append(m.warnings, problemsOf(m.tryBuild(ctx, m.newContainerTrial(t)), doctor.CheckBuilder)...)
}

func (m *Machine) newContainerTrial(t trials) doctor.ContainerTrial {
	return doctor.ContainerTrial{
		Name:   "shoal-setup-trial",
		Engine: &http.Transport{DialContext: m.DialDaemon, DisableKeepAlives: true},
		Init:   t.init,
	}
}

// checkHostPrograms warns of the machine's runc and restic, where the release in dir carries none.
func (m *Machine) checkHostPrograms(ctx context.Context, dir string) {
	cfg, _ := m.readConfig() // the daemon has started with it
	runc, _ := release.Runc.FindIn(dir)
	restic, _ := release.Restic.FindIn(dir)
	report := m.examine(ctx, doctor.Facts{Runtime: cmp.Or(cfg.Runtime, runc), Restic: restic})
	_ = m.judge(problemsOf(report.Findings, doctor.CheckRunc, doctor.CheckRestic), true) // tolerates all
}

// problemsOf returns the warnings and failures of these checks.
func problemsOf(findings []doctor.Finding, checks ...string) []doctor.Finding {
	return slices.DeleteFunc(slices.Clone(findings), func(f doctor.Finding) bool {
		return f.Level == doctor.OK || !slices.Contains(checks, f.Check)
	})
}

func hasFailure(problems []doctor.Finding) bool { return (&doctor.Report{Findings: problems}).Failed() }

// judge returns the failures among problems as an error, unless they are tolerated. It keeps the rest as warnings.
func (m *Machine) judge(problems []doctor.Finding, tolerate bool) error {
	var failures []error
	for _, p := range problems {
		if p.Level == doctor.Failure && !tolerate {
			failures = append(failures, errors.New(Describe(p)))
			continue
		}

		p.Level = doctor.Warning
		m.warnings = append(m.warnings, p)
	}

	return errors.Join(failures...)
}

// Warnings returns what the checks of the last installation have found without stopping it.
func (m *Machine) Warnings() []doctor.Finding { return m.warnings }
