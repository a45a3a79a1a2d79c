package httpapi

import (
	"encoding/json"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
)

// command is what runs: a list of words, or, as the API also allows, one string.
type command []string

// UnmarshalJSON implements [json.Unmarshaler].
func (c *command) UnmarshalJSON(b []byte) error {
	if len(b) > 0 && b[0] == '"' {
		*c = make([]string, 1)
		return json.Unmarshal(b, &(*c)[0])
	}
	return json.Unmarshal(b, (*[]string)(c))
}

// createRequest is the API's, with its commands in either form, and with what older versions had.
type createRequest struct {
	container.CreateRequest
	Cmd, Entrypoint *command
	// MacAddress is that on the network that NetworkMode names. The API has had it there since 1.44 and no longer here since
	// 1.52, where Docker passes it over; docker-py sends it to whatever version the daemon has.
	MacAddress network.HardwareAddr
}

func (r *createRequest) request() container.CreateRequest {
	if r.Config == nil && (r.Cmd != nil || r.Entrypoint != nil) {
		r.Config = &container.Config{}
	}

	if r.Cmd != nil {
		r.Config.Cmd = *r.Cmd
	}

	if r.Entrypoint != nil {
		r.Config.Entrypoint = *r.Entrypoint
	}

	return r.CreateRequest
}
