package visible

import "shoal.dev/shoal/internal/cluster/shoalapi"

// Stack returns what the person gets of a stack that they see. Warnings and refusals can quote its values.
func (v View) Stack(name string, s shoalapi.Stack) shoalapi.Stack {
	if v.SeesValues(name) {
		return s
	}

	shown := onlyPublic(s)
	for i, service := range shown.Services {
		shown.Services[i].Reason = v.Message(name, service.Reason)
		shown.Services[i].Findings = v.Findings(name, service.Findings)
		shown.Services[i].EarlyFindings = v.Findings(name, service.EarlyFindings)
		if service.Verdict != nil {
			shown.Services[i].Verdict = new(v.Verdict(*service.Verdict))
		}
	}
	return shown
}

// Verdict returns what the person gets of the verdict on a service that they see. Its cause can quote a health check.
func (v View) Verdict(verdict shoalapi.Verdict) shoalapi.Verdict {
	if v.SeesValues(verdict.Stack) {
		return verdict
	}

	shown := onlyPublic(verdict)
	shown.Cause = v.Message(verdict.Stack, hideCheckOutput(verdict.Cause))
	shown.Intent.Trouble = v.Message(verdict.Stack, verdict.Intent.Trouble)
	return shown
}
