package visible

import (
	"strings"

	"shoal.dev/shoal/internal/cluster"
)

// Findings returns what the person gets of the diagnosis of a service in the stack. A health check can print a
// password, and the problem of a certificate can quote the DNS provider.
func (v View) Findings(stack string, all []cluster.Finding) []cluster.Finding {
	if v.SeesValues(stack) {
		return all
	}

	shown := onlyPublic(all)
	for i, f := range shown {
		switch f.Kind {
		case cluster.FindingHealthCheck:
			shown[i].Message = "fails its health check; seeing the output requires the operator role"
		case cluster.FindingCertificate:
			shown[i].Message = "lacks a certificate; seeing the reason requires the operator role"
		default:
			shown[i].Message = v.Message(stack, f.Message)
		}
	}
	return shown
}

// hideCheckOutput cuts a text off where it would quote a health check. It is for alerts, which store a finding as text.
func hideCheckOutput(text string) string {
	const phrase = "health check"
	if before, output, _ := strings.Cut(text, phrase); output != "" {
		return before + phrase + " …"
	}
	return text
}
