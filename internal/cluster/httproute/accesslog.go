package httproute

import "fmt"

// LogMode says which requests get a line in the access log. The zero value is like [LogOff].
type LogMode string

// The modes of the access log.
const (
	LogAll    LogMode = "all"
	LogErrors LogMode = "errors" // a 5xx, or a response that the task broke off
	LogOff    LogMode = "off"
)

// Validate returns an error unless m is one of the three modes.
func (m LogMode) Validate() error {
	if m != LogAll && m != LogErrors && m != LogOff {
		return fmt.Errorf("invalid value %q: must be all, errors or off", string(m))
	}
	return nil
}

// AccessLog says what an edge logs. With the zero value it logs nothing.
type AccessLog struct {
	// Mode applies to the requests that belong to no service.
	Mode LogMode `json:",omitempty"`
	// Addresses keeps clients' addresses whole.
	Addresses bool `json:",omitempty"`
	// Services holds, by name, the services that have routes or are behind one, and whose requests are logged.
	Services map[string]LoggedService `json:",omitempty"`
}

// LoggedService says which of a service's requests are logged, and who may read the lines.
type LoggedService struct {
	Mode  LogMode
	Stack string `json:",omitempty"`
}
