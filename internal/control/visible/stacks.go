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
	}
	return shown
}
