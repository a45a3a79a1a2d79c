// Package cloud connects a daemon to the infrastructure around its swarm. It derives from the records what an outer
// load balancer should serve, and sends that to a webhook or to the helper program shoal-aws, which it supervises. It
// writes no record, and contacts nothing unless daemon.json has the key "cloud".
//
// The helper consists of the packages fleet, which decides when machines join and leave, and aws.
package cloud

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"strings"

	"github.com/moby/moby/api/types/swarm"
)

const (
	providerAWS     = "aws"
	providerWebhook = "webhook"
)

// Config is the key "cloud" of daemon.json.
type Config struct {
	// Provider is "aws" or "webhook". A webhook has no other setting than Balancer.
	Provider string `json:"provider"`
	// Balancer is the webhook's URL, or the ARN of a network load balancer.
	Balancer string `json:"balancer"`

	Region string `json:"region"`
	// Swarm names the swarm's parameters, and is the value of the tag "shoal" on its resources. If it is empty, only
	// Route 53 is used.
	Swarm string `json:"swarm"`
	// Role is the role in which this machine joins.
	Role swarm.NodeRole `json:"role"`

	// Endpoint and Metadata replace the URLs of all AWS services and of the instance metadata service. Both or neither
	// are set, so that a machine's real credentials never go to a stand-in.
	Endpoint string `json:"endpoint"`
	Metadata string `json:"metadata"`
}

// NeedsHelper reports whether the provider has a helper program.
func (c *Config) NeedsHelper() bool { return c.Provider == providerAWS }

// UnmarshalJSON refuses unknown keys.
func (c *Config) UnmarshalJSON(data []byte) error {
	if !bytes.HasPrefix(data, []byte("{")) {
		return errors.New(`give an object, such as {"provider": "webhook", "balancer": "URL"}`)
	}

	type settings Config
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()

	err := dec.Decode((*settings)(c))
	if mismatch, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return fmt.Errorf("%s: give a string in quotes", mismatch.Field)
	}
	if err != nil {
		return fmt.Errorf("%s: the keys are provider, balancer, region, swarm, role, endpoint and metadata",
			strings.TrimPrefix(err.Error(), "json: "))
	}

	return nil
}

// Validate returns an error for the first invalid setting. It puts keywords into lower case.
func (c *Config) Validate() error {
	c.Provider = strings.ToLower(c.Provider)
	c.Region = strings.ToLower(c.Region)
	c.Role = swarm.NodeRole(strings.ToLower(string(c.Role)))

	switch {
	case c.Provider == providerAWS:
		return c.validateAWS()
	case c.Provider != providerWebhook:
		return fmt.Errorf("provider %q: choose aws or webhook", c.Provider)
	case *c != Config{Provider: c.Provider, Balancer: c.Balancer}:
		return errors.New(`a webhook has only "balancer": remove the other keys`)
	}

	return checkURL("balancer", c.Balancer)
}

func (c *Config) validateAWS() error {
	matches := func(pattern, s string) bool { return regexp.MustCompile("^" + pattern + "$").MatchString(s) }

	switch {
	case !matches(`[a-z]+(-[a-z]+)+-\d+`, c.Region):
		return fmt.Errorf("region %q: give one such as eu-west-1", c.Region)
	case c.Swarm == "" && (c.Role != "" || c.Balancer != ""):
		return errors.New(`"role" and "balancer" need "swarm", a name that no other swarm in the region has had`)
	case !matches(`[\w.-]{0,200}`, c.Swarm):
		return fmt.Errorf(`swarm %q: use up to 200 letters, digits, "_", "." and "-"`, c.Swarm)
	case c.Swarm != "" && c.Role != swarm.NodeRoleManager && c.Role != swarm.NodeRoleWorker:
		return fmt.Errorf("role %q: choose manager or worker", c.Role)
	case c.Balancer != "" && !matches(`arn:\S+:loadbalancer/net/\S+`, c.Balancer):
		return fmt.Errorf("balancer %q: give the ARN of a network load balancer", c.Balancer)
	case (c.Endpoint == "") != (c.Metadata == ""):
		return errors.New(`set both "endpoint" and "metadata", or neither`)
	case c.Endpoint == "":
		return nil
	}

	return cmp.Or(checkURL("endpoint", c.Endpoint), checkURL("metadata", c.Metadata))
}

// checkURL does not repeat the value, which may hold a password.
func checkURL(key, value string) error {
	u, err := url.Parse(value)
	if err != nil || u.Hostname() == "" || u.Scheme != "http" && u.Scheme != "https" {
		return fmt.Errorf("%s: give a URL such as https://HOST/PATH", key)
	}

	return nil
}
