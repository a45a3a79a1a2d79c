package httproute

// LogMode says which requests get a line in the access log. The zero value is like [LogOff].
type LogMode string

// The modes of the access log.
const (
	LogAll    LogMode = "all"
	LogErrors LogMode = "errors" // a 5xx, or a response that the task broke off
	LogOff    LogMode = "off"
)

// IsValid reports whether m is one of the three modes.
func (m LogMode) IsValid() bool { return m == LogAll || m == LogErrors || m == LogOff }

// Covers reports whether a request is logged.
func (m LogMode) Covers(failed bool) bool { return m == LogAll || m == LogErrors && failed }
