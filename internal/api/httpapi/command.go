package httpapi

import (
	"encoding/json"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/network"
)

// command is an argument list that the API also accepts as a single string.
type command []string

// UnmarshalJSON implements [json.Unmarshaler].
func (c *command) UnmarshalJSON(b []byte) error {
	if len(b) > 0 && b[0] == '"' {
		*c = make([]string, 1)
		return json.Unmarshal(b, &(*c)[0])
	}
	return json.Unmarshal(b, (*[]string)(c))
}

// createRequest extends container.CreateRequest with string commands and fields from older API versions.
type createRequest struct {
	container.CreateRequest
	Cmd        *command
	Entrypoint *command
	// MacAddress applies to the network named by NetworkMode. API 1.44 moved it to the endpoint settings, and Docker
	// ignores it here since 1.52, but docker-py still sends it regardless of version.
	MacAddress network.HardwareAddr
	HostConfig *hostConfig
}

// hostConfig extends container.HostConfig with a field that only API 1.40 had.
type hostConfig struct {
	container.HostConfig
	Capabilities []string
}

func (r *createRequest) normalize() container.CreateRequest {
	if r.Config == nil && (r.Cmd != nil || r.Entrypoint != nil) {
		r.Config = &container.Config{}
	}

	if r.Cmd != nil {
		r.Config.Cmd = *r.Cmd
	}

	if r.Entrypoint != nil {
		r.Config.Entrypoint = *r.Entrypoint
	}

	if r.HostConfig != nil {
		r.CreateRequest.HostConfig = &r.HostConfig.HostConfig
	}

	return r.CreateRequest
}
