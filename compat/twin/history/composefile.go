package history

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// ComposeFile is the name of a project's Compose file.
const ComposeFile = "compose.yaml"

// ServerPort is the port on which every server listens.
const ServerPort = 8000

// The files by which a health check fails, and counts its failures.
const (
	SickFile     = "/dev/shm/sick"
	FailuresFile = "/dev/shm/failures"
)

// HealthRetries is the number of failed checks after which a container is unhealthy.
const HealthRetries = 2

type object = map[string]any

// Files returns the files that the current project's options need, by name. They use two variables: IMAGE, which has
// the tags plain and volume, and HOST_FOLDERS, below which all host folders are.
//
// A server without the option restart gets defaultRestart, unless that is empty.
func (s *State) Files(defaultRestart string) (map[string][]byte, error) {
	files := map[string][]byte{}
	services, volumes := object{}, object{}
	project := object{"services": services}
	if s.Current.HasName {
		project["name"] = s.Current.Name
	}

	for _, service := range s.Current.Services {
		services[service.Name] = s.describeService(service, defaultRestart)
		if service.Has("build") {
			files["Dockerfile"] = []byte("ARG BASE=scratch\nFROM $BASE\nCOPY " + codeFile + " /code\n")
		}
		if service.Has("secret") {
			project["secrets"] = object{"key": object{"file": "./" + secretFile}}
		}

		for _, mount := range service.Mounts {
			if mount.Source == commonVolume {
				volumes[mount.Source] = object{"name": commonVolume}
			} else if mount.IsNamedVolume() {
				volumes[mount.Source] = object{}
			}
		}
	}

	if len(volumes) > 0 {
		project["volumes"] = volumes
	}

	text, err := yaml.Marshal(project)
	files[ComposeFile] = text
	return files, err
}

func (s *State) describeService(service *Service, defaultRestart string) object {
	keys := object{"environment": describeEnvironment(service)}
	describeImage(service, keys)
	describeMounts(service, keys)

	deploy := object{}
	if service.Has("replicas") {
		deploy["replicas"] = 2
	}
	if service.Has("start-first") {
		deploy["update_config"] = object{"order": "start-first"}
	}

	// Shoal asks for this label, and Compose ignores it.
	writesHere := func(m Mount) bool { return m.IsRelative() && !m.ReadOnly }
	if len(deploy) > 0 && !s.IsSwarm && slices.ContainsFunc(service.Mounts, writesHere) {
		deploy["labels"] = object{"shoal.data.overlap": "true"}
	}
	if service.Has("health") || service.Options["broken"] == "health" {
		keys["healthcheck"] = describeHealthCheck(service)
	}

	if s.IsSwarm {
		describeForSwarm(service, keys, deploy)
	} else {
		s.describeForCompose(service, keys, defaultRestart)
	}
	if len(deploy) > 0 {
		keys["deploy"] = deploy
	}
	return keys
}

// describeEnvironment returns the variables that tell the program what to do.
func describeEnvironment(service *Service) object {
	env := object{"SERVICE": service.Name, "RELEASE": cmp.Or(service.Options["release"], "1")}
	if service.Has("job") {
		env["JOB"] = cmp.Or(service.Options["job"], "succeeds")
	}
	if service.Options["broken"] == "crash" {
		env["CRASHES"] = "yes"
	}

	if service.Has("worker") {
		var targets []string
		for _, mount := range service.AllMounts() {
			targets = append(targets, mount.Target)
		}
		env["WORKS_IN"] = strings.Join(targets, " ")
	}
	return env
}

func describeImage(service *Service, keys object) {
	image := "${IMAGE}:plain"
	if service.Has("image-volume") {
		image = "${IMAGE}:volume"
	}

	if service.Has("build") {
		keys["build"] = object{"context": ".", "args": object{"BASE": image}}
	} else {
		keys["image"] = image
	}
	if service.Has("pull-always") {
		keys["pull_policy"] = "always"
	}
}

func describeMounts(service *Service, keys object) {
	var mounts []string
	for _, mount := range service.Mounts {
		if mount.IsHostFolder() {
			mount.Source = "${HOST_FOLDERS}" + mount.Source
		}
		mounts = append(mounts, mount.String())
	}

	if mounts != nil {
		keys["volumes"] = mounts
	}
	if service.Has("secret") {
		keys["secrets"] = []string{"key"}
	}
}

func describeHealthCheck(service *Service) object {
	test := fmt.Sprintf("test ! -e %s || { echo >>%s; exit 1; }", SickFile, FailuresFile)
	if service.Options["broken"] == "health" {
		test = "exit 1"
	}

	return object{
		"test":     test,
		"interval": "2s",
		"timeout":  "1m", // a busy machine must not fail a check
		"retries":  HealthRetries,
	}
}

func (s *State) describeForCompose(service *Service, keys object, defaultRestart string) {
	if service.Has("restart") {
		keys["restart"] = service.Options["restart"]
	} else if defaultRestart != "" && !service.Has("job") {
		keys["restart"] = defaultRestart
	}
	if service.Has("profile") {
		keys["profiles"] = []string{"tools"}
	}

	if service.Has("port") {
		port := fmt.Sprintf("%d:%d", service.Port, ServerPort)
		if service.Options["port"] == "loopback" {
			port = "127.0.0.1:" + port
		}
		keys["ports"] = []string{port}
	}

	if needed := s.FindService(service.Options["needs"]); needed != nil {
		condition := "service_started"
		if needed.Has("job") {
			condition = "service_completed_successfully"
		} else if needed.Has("health") {
			condition = "service_healthy"
		}
		keys["depends_on"] = object{needed.Name: object{"condition": condition}}
	}
}

// describeForSwarm avoids Docker's routing mesh and virtual addresses, which need a kernel with IPVS.
func describeForSwarm(service *Service, keys, deploy object) {
	deploy["endpoint_mode"] = "dnsrr"
	if service.Has("port") {
		keys["ports"] = []object{{"mode": "host", "published": service.Port, "target": ServerPort}}
	}

	if service.Has("global") {
		deploy["mode"] = "global"
	}
	if service.Has("spread") {
		deploy["replicas"] = 2
		deploy["placement"] = object{"constraints": []string{"node.hostname!=node1"}, "max_replicas_per_node": 1}
	}
	if service.Has("node") {
		deploy["placement"] = object{"constraints": []string{"node.hostname==node" + service.Options["node"]}}
	}
	if service.Has("job") {
		deploy["restart_policy"] = object{"condition": "none"}
	}
}
