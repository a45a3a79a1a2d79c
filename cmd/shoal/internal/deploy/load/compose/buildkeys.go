package compose

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/containerd/platforms"
	"github.com/distribution/reference"
	"github.com/docker/go-units"

	"shoal.dev/shoal/internal/lib/text"
)

// These give the reason for each key of `build` that has no effect, unless it is false or empty.
var (
	ignoredBuildKeys = map[string]string{
		"cache_to":   "the cache stays on the node that builds",
		"isolation":  "it is for Windows containers",
		"provenance": "the swarm stores no attestations",
		"sbom":       "the swarm stores no attestations",
		"tags":       "the image stays in the swarm, under the name of its service",
	}
	refusedBuildKeys = map[string]string{
		"no_cache_filter": "use no_cache, or give the stage an argument that changes",
		"privileged":      "a build runs without privileges: build the image elsewhere, and set `image`",
		"ssh":             "the node cannot reach your SSH agent: pass a key or a token in build.secrets",
	}
)

// readBuildKeys lists the keys of `build` that have an effect.
var readBuildKeys = []string{
	"args", "cache_from", "context", "dockerfile", "dockerfile_inline", "entitlements", "extra_hosts", "labels",
	"network", "no_cache", "platforms", "pull", "secrets", "shm_size", "target", "ulimits", "additional_contexts",
}

// buildReader reads the keys of one build section. Its paths are relative to the section.
type buildReader struct {
	*adapter
	build *Build
}

func (r buildReader) fullPath(path []string) []string {
	return append([]string{"services", r.build.Service, "build"}, path...)
}

// refuse records an error that goes on from the key's name.
func (r buildReader) refuse(problem string, path ...string) {
	path = r.fullPath(path)
	r.record(finding{text: strings.Join(path, ".") + " " + problem, fatal: true}, r.sources, path...)
}

func (r buildReader) readKey(key string, v any) {
	b, recipe := r.build, &r.build.Recipe
	switch key {
	case "context":
		b.Context = r.scalar(v, key)
	case "dockerfile":
		recipe.DockerfilePath = r.scalar(v, key)
	case "dockerfile_inline":
		recipe.Dockerfile = r.scalar(v, key)
	case "target":
		recipe.Target = r.scalar(v, key)
	case "args":
		recipe.Args = r.readPairs(v, key, r.lookupArg)
	case "additional_contexts":
		r.readContexts(v, key)
	case "labels":
		recipe.Labels = r.readPairs(v, key, func(string) (string, bool) { return "", true })

	case "no_cache":
		b.NoCache = r.parseBool(v, r.fullPath([]string{key})...)
	case "pull":
		b.Pull = r.parseBool(v, r.fullPath([]string{key})...)
	case "network":
		r.readNetwork(r.scalar(v, key))
	case "shm_size":
		r.readShmSize(r.scalar(v, key))
	case "extra_hosts":
		r.readHosts(v)
	case "ulimits":
		r.readUlimits(v)

	case "platforms":
		r.eachElement(v, key, r.readPlatform)
	case "cache_from":
		r.eachElement(v, key, r.readCacheFrom)
	case "secrets":
		r.eachElement(v, key, r.readSecret)
	case "entitlements":
		r.eachElement(v, key, r.checkEntitlement)
	default:
		r.checkUnreadKey(key, v)
	}
}

func (r buildReader) checkUnreadKey(key string, v any) {
	isOff := slices.Contains([]string{"false", "[]", "map[]"}, r.text(v))
	ignored, refused := ignoredBuildKeys[key], refusedBuildKeys[key]
	switch {
	case ignored == "" && refused == "":
		r.refuse("is unknown: the nearest key that Shoal reads is "+text.Nearest(key, readBuildKeys), key)
	case isOff:
	case refused != "":
		r.refuse("is not supported: "+refused, key)
	default:
		r.warnIgnored(ignored, r.fullPath([]string{key})...)
	}
}

// scalar returns a value that is neither a list nor a mapping as text.
func (r buildReader) scalar(v any, path ...string) string {
	switch v.(type) {
	case []any, map[string]any, nil:
		r.refuse("must be a string", path...)
		return ""
	}
	return r.text(v)
}

// eachElement calls read with each element of a list, and its path.
func (r buildReader) eachElement(v any, key string, read func(element any, path ...string)) {
	list, ok := v.([]any)
	if !ok {
		r.refuse("must be a list", key)
	}

	for i, element := range list {
		read(element, key, strconv.Itoa(i))
	}
}

// readPairs reads a mapping, or a list of NAME=VALUE. A name alone gets its value from lookup, or is left out.
func (r buildReader) readPairs(v any, key string, lookup func(string) (string, bool)) map[string]string {
	pairs := map[string]string{}
	set := func(name, value string, hasValue bool) {
		if !hasValue {
			value, hasValue = lookup(name)
		}
		if hasValue {
			pairs[name] = value
		}
	}

	switch v := v.(type) {
	case map[string]any:
		for name, value := range v {
			if value == nil {
				set(name, "", false)
			} else {
				set(name, r.scalar(value, key, name), true)
			}
		}
	case []any:
		r.eachElement(v, key, func(line any, path ...string) { set(strings.Cut(r.scalar(line, path...), "=")) })
	default:
		r.refuse("must be a mapping or a list", key)
	}

	return pairs
}

func (r buildReader) readContexts(v any, key string) {
	r.build.Contexts = map[string]NamedContext{}
	for name, value := range r.readPairs(v, key, func(string) (string, bool) { return "", true }) {
		var c NamedContext
		service, isService := strings.CutPrefix(value, "service:")
		image, isImage := strings.CutPrefix(value, "docker-image://")
		switch {
		case ContextName(name) == "":
			r.refuse("is no name that a Dockerfile can use: write it like an image's, in lower case", key, name)
		case isService:
			c.Service = service
			r.checkDefined(r.build.Service, service, r.build.Service, "build", key, name)
		case isImage && ContextName(image) != "":
			c.Image = image
		case remoteContext.MatchString(value):
			c.Remote = value
		case value == "", strings.Contains(value, "://"), sshContext.MatchString(value):
			r.refuse(fmt.Sprintf("is %q: give a folder, service:NAME, docker-image://IMAGE or an https:// URL", value),
				key, name)
		default:
			c.Folder = r.hostPath(value)
		}

		r.build.Contexts[ContextName(name)] = c
	}
}

// ContextName returns the name of the context by which BuildKit would replace an image, or "" for an invalid one.
func ContextName(image string) string {
	named, err := reference.ParseNormalizedNamed(image)
	if err != nil {
		return ""
	}
	return strings.TrimSuffix(reference.FamiliarString(named), ":latest")
}

func (r buildReader) readNetwork(mode string) {
	switch mode {
	case "", "default", "bridge":
	case "host", "none":
		r.build.Recipe.Network = mode
	default:
		r.refuse(fmt.Sprintf("is %q, which a build cannot join: use default, host or none", mode), "network")
	}
}

func (r buildReader) readShmSize(size string) {
	var err error
	r.build.Recipe.ShmSize, err = units.RAMInBytes(size)
	if err != nil {
		r.refuse(fmt.Sprintf("is %q: give a size, such as 256mb", size), "shm_size")
	}
}

// readHosts reads a mapping of names to one or more addresses, or a list of NAME=ADDRESS or NAME:ADDRESS.
func (r buildReader) readHosts(v any) {
	const key = "extra_hosts"
	add := func(line any, path ...string) {
		entry := r.scalar(line, path...)
		cut := strings.IndexAny(entry, "=:")
		addr := strings.Trim(entry[cut+1:], "[]")
		if _, err := netip.ParseAddr(addr); cut <= 0 || err != nil && addr != "host-gateway" {
			r.refuse(fmt.Sprintf("is %q: write it like db=10.0.0.5", entry), path...)
			return
		}

		r.build.Recipe.Hosts = append(r.build.Recipe.Hosts, entry[:cut]+":"+addr)
	}

	byName, isMapping := v.(map[string]any)
	if !isMapping {
		r.eachElement(v, key, add)
	}

	for _, name := range slices.Sorted(maps.Keys(byName)) {
		for _, addr := range asList(byName[name]) {
			add(fmt.Sprint(name, "=", addr), key, name)
		}
	}
}

func (r buildReader) readUlimits(v any) {
	byName, ok := v.(map[string]any)
	if !ok {
		r.refuse("must be a mapping", "ulimits")
	}

	for _, name := range slices.Sorted(maps.Keys(byName)) {
		values := r.text(byName[name])
		if long := mappingOf(byName[name]); long != nil {
			values = r.text(long["soft"]) + ":" + r.text(long["hard"])
		}

		limit, err := units.ParseUlimit(name + "=" + values)
		if err != nil {
			r.refuse("is invalid: "+err.Error(), "ulimits", name)
			continue
		}

		r.build.Recipe.Ulimits = append(r.build.Recipe.Ulimits, limit)
	}
}

func (r buildReader) readPlatform(v any, path ...string) {
	platform := r.scalar(v, path...)
	if _, err := platforms.Parse(platform); err != nil || platform == "linux" {
		r.refuse(fmt.Sprintf("is %q: write it like linux/amd64", platform), path...)
	} else if !strings.Contains(platform, "/") {
		platform = "linux/" + platform // Parse would take the client's system
	}

	r.build.Platforms = append(r.build.Platforms, platform)
}

func (r buildReader) readCacheFrom(v any, path ...string) {
	image := strings.TrimPrefix(r.scalar(v, path...), "type=registry,ref=")
	if _, err := reference.ParseNormalizedNamed(image); err != nil {
		r.warnIgnored("only an image in a registry can serve as a cache", r.fullPath(path)...)
		return
	}

	r.build.CacheFrom = append(r.build.CacheFrom, image)
}

func (r buildReader) readSecret(v any, path ...string) {
	long, isLong := v.(map[string]any)
	if !isLong {
		long = map[string]any{"source": v}
	}

	var key, id string
	for field, value := range long {
		at := append(slices.Clip(path), field)
		switch field {
		case "source":
			key = r.scalar(value, at...)
		case "target":
			id = r.scalar(value, at...)
		case "uid", "gid", "mode":
			r.warnIgnored("set it in the Dockerfile's --mount=type=secret", r.fullPath(at)...)
		default:
			r.refuse("is unknown: a secret of a build has source and target", at...)
		}
	}

	switch secret := mappingAt(r.resolved, "secrets", key); {
	case secret == nil:
		r.refuse(fmt.Sprintf("refers to undefined secret %q", key), path...)
	case secret["external"] != nil && secret["external"] != false, secret["driver"] != nil:
		r.refuse(fmt.Sprintf("is secret %q, whose value the client cannot read: "+
			"give it a `file` or an `environment`", key), path...)
	}

	if r.build.Secrets == nil {
		r.build.Secrets = map[string]string{}
	}
	r.build.Secrets[cmp.Or(id, key)] = key
}

// checkEntitlement accepts the one that `network: host` grants anyway.
func (r buildReader) checkEntitlement(v any, path ...string) {
	if r.scalar(v, path...) != "network.host" || r.text(r.build.section["network"]) != "host" {
		r.refuse("is not supported: a build may only have network.host, together with `network: host`", path...)
	}
}
