package httpapi

import (
	"encoding/json"

	"github.com/containerd/platforms"
	ocispec "github.com/opencontainers/image-spec/specs-go/v1"
)

// parsePlatform parses OS[/ARCHITECTURE[/VARIANT]]. It returns nil for "".
func parsePlatform(s string) (*ocispec.Platform, error) {
	if s == "" {
		return nil, nil
	}
	p, err := platforms.Parse(s)
	if err != nil {
		return nil, invalidArgument("%s", err)
	}
	return &p, nil
}

// queryPlatform parses the "platform" parameter, an OCI platform in JSON. It ignores the parameter before API version
// 1.minor, where it had no meaning.
func (c *call) queryPlatform(minor int) (*ocispec.Platform, error) {
	if !c.versionAtLeast(minor) || c.query.Get("platform") == "" {
		return nil, nil
	}
	list, err := decodePlatforms(c.query["platform"][:1])
	if err != nil {
		return nil, err
	}
	return &list[0], nil
}

func decodePlatforms(values []string) ([]ocispec.Platform, error) {
	var list []ocispec.Platform
	for _, v := range values {
		var p ocispec.Platform
		if err := json.Unmarshal([]byte(v), &p); err != nil {
			return nil, invalidArgument("failed to parse platform: %v", err)
		}
		if p.OS == "" && (p.Architecture != "" || p.Variant != "") || p.OS != "" && p.Architecture == "" {
			return nil, invalidArgument("both OS and Architecture must be provided")
		}
		if p.OS == "" {
			return nil, invalidArgument("platform cannot be empty")
		}

		list = append(list, platforms.Normalize(p))
	}

	return list, nil
}

// queryPlatforms parses a "platform" parameter that may be repeated.
func (c *call) queryPlatforms() ([]ocispec.Platform, error) {
	if !c.versionAtLeast(48) {
		return nil, nil
	}
	if len(c.query["platform"]) > 1 && !c.versionAtLeast(52) {
		return nil, invalidArgument(
			"multiple platform parameters are not supported in this API version; use API version 1.52 or later")
	}
	return decodePlatforms(c.query["platform"])
}
