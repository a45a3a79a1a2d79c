package roles

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"shoal.dev/shoal/internal/cluster"
)

// allowedFields lists, by type, the fields of specs that may be set inside the fence. Some have further checks.
var allowedFields = map[string]string{
	"swarm.Annotations": "Name Labels",
	"swarm.Driver":      "Name Options",

	"swarm.ServiceSpec":       "Annotations TaskTemplate Mode UpdateConfig RollbackConfig EndpointSpec",
	"swarm.ServiceMode":       "Replicated Global ReplicatedJob GlobalJob",
	"swarm.ReplicatedService": "Replicas",
	"swarm.ReplicatedJob":     "MaxConcurrent TotalCompletions",
	"swarm.UpdateConfig":      "Parallelism Delay FailureAction Monitor MaxFailureRatio Order",
	"swarm.EndpointSpec":      "Mode Ports",
	"swarm.PortConfig":        "Name Protocol TargetPort PublishedPort PublishMode",

	"swarm.TaskSpec": "ContainerSpec Resources RestartPolicy Placement Networks LogDriver ForceUpdate Runtime",

	"swarm.ResourceRequirements":    "Limits Reservations SwapBytes MemorySwappiness",
	"swarm.Limit":                   "NanoCPUs MemoryBytes Pids",
	"swarm.Resources":               "NanoCPUs MemoryBytes",
	"swarm.RestartPolicy":           "Condition Delay MaxAttempts Window",
	"swarm.Placement":               "Constraints Preferences MaxReplicas Platforms",
	"swarm.PlacementPreference":     "Spread",
	"swarm.SpreadOver":              "SpreadDescriptor",
	"swarm.Platform":                "Architecture OS",
	"swarm.NetworkAttachmentConfig": "Target Aliases",

	"swarm.ContainerSpec": "Image Labels Command Args Hostname Env Dir User Groups Privileges Init StopSignal TTY " +
		"OpenStdin ReadOnly Mounts StopGracePeriod Healthcheck Hosts DNSConfig Secrets Configs Isolation Sysctls " +
		"CapabilityDrop Ulimits",
	"swarm.Privileges":                "NoNewPrivileges",
	"swarm.DNSConfig":                 "Nameservers Search Options",
	"swarm.SecretReference":           "File SecretID SecretName",
	"swarm.SecretReferenceFileTarget": "Name UID GID Mode",
	"swarm.ConfigReference":           "File ConfigID ConfigName",
	"swarm.ConfigReferenceFileTarget": "Name UID GID Mode",
	"v1.HealthcheckConfig":            "Test Interval Timeout StartPeriod StartInterval Retries",
	"units.Ulimit":                    "Name Hard Soft",
	"mount.Mount": "Type Source Target ReadOnly Consistency " +
		"BindOptions VolumeOptions TmpfsOptions ImageOptions",
	"mount.BindOptions":   "Propagation NonRecursive CreateMountpoint ReadOnlyNonRecursive ReadOnlyForceRecursive",
	"mount.ImageOptions":  "Subpath",
	"mount.VolumeOptions": "NoCopy Labels Subpath DriverConfig",
	"mount.Driver":        "Name Options",
	"mount.TmpfsOptions":  "SizeBytes Mode Options",

	"swarm.NetworkSpec": "Annotations DriverConfiguration IPv6Enabled Internal Attachable IPAMOptions Scope",
	"swarm.IPAMOptions": "Driver",
	"swarm.SecretSpec":  "Annotations Data Templating",
	"swarm.ConfigSpec":  "Annotations Data Templating",

	"shoalapi.Build":       "BuildRecipe Files Title NoCache Pull Secrets Logins Contexts",
	"shoalapi.BuildRecipe": "Dockerfile Target Args Labels Network Hosts ShmSize Ulimits",
	"registry.AuthConfig":  "Username Password Auth ServerAddress IdentityToken RegistryToken",
}

// allowedLabels lists those of Shoal's labels that an operator may set or remove.
var allowedLabels = []string{
	"shoal.alert", "shoal.depends-on", "shoal.edge", "shoal.http", "shoal.keeps", "shoal.logs.keep", "shoal.rebalance",
	"shoal.stack.revision", "shoal.sticky", "shoal.data", "shoal.copies", "shoal.every", "shoal.recover-after",
	"shoal.pre-start", "shoal.post-start", "shoal.pre-stop", "shoal.owner", cluster.LabelFill, "shoal.http.log",
	"shoal.data.overlap", cluster.LabelCompatible, "shoal.http.raw-path", "shoal.reading", cluster.LabelMode,
	cluster.LabelEarlierRules, "shoal.image.check", "shoal.image.action",
	"shoal.canary", "shoal.canary.share", "shoal.canary.promote", cluster.LabelEgress, cluster.LabelPolicy,
	cluster.LabelTogether, cluster.LabelVolumesFrom, cluster.LabelContainerName, cluster.LabelHostPaths,
	cluster.LabelReadyPort, cluster.LabelReadyTimeout, cluster.LabelQueueTimeout, cluster.LabelKept,
	cluster.LabelCheckpoint, cluster.LabelFreeze, cluster.LabelSignIn, cluster.LabelSleepAfter,
	cluster.LabelSignInOpen, cluster.LabelSignInOrigins, cluster.LabelRestartsWith, cluster.LabelReadyPath,
	cluster.LabelReadyHTTP, cluster.LabelCPUShares, cluster.LabelCPUSet, cluster.LabelCPUQuota, cluster.LabelCPUPeriod,
}

// allowedLabelFamilies is like allowedLabels, and includes the labels below each.
var allowedLabelFamilies = []string{
	"shoal.autoscale", "shoal.schedule", cluster.LabelPublishFrom, cluster.LabelPublishAddress,
}

var (
	// The other log drivers make the daemon connect to an address of the user's choice.
	allowedLogDrivers     = []string{"json-file", "local", "none"}
	allowedNetworkOptions = []string{"encrypted", "com.docker.network.driver.mtu"}
)

// checkFields returns an error for the first field of spec that is set and not in allowedFields.
func checkFields(spec any) error { return checkValue(reflect.ValueOf(spec)) }

func checkValue(v reflect.Value) error {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return checkValue(v.Elem())
	case reflect.Struct:
		return checkStruct(v)
	case reflect.Slice, reflect.Map:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return nil
		}
		for _, element := range v.Seq2() {
			if err := checkValue(element); err != nil {
				return err
			}
		}
	}
	return nil
}

func checkStruct(v reflect.Value) error {
	allowed := strings.Fields(allowedFields[v.Type().String()])
	for field, value := range v.Fields() {
		empty := (value.Kind() == reflect.Slice || value.Kind() == reflect.Map) && value.Len() == 0
		if !field.IsExported() || value.IsZero() || empty {
			continue
		}

		if !slices.Contains(allowed, field.Name) {
			return fmt.Errorf("the setting %s.%s", v.Type().Name(), field.Name)
		}
		if err := checkValue(value); err != nil {
			return err
		}
	}
	return nil
}

// checkLabels returns an error if a label that is reserved for admins differs between old and labels.
func checkLabels(old, labels map[string]string) error {
	for _, key := range append(sortedKeys(old), sortedKeys(labels)...) {
		before, had := old[key]
		after, has := labels[key]
		closesPorts := key == cluster.LabelBalancer && after == "false"
		if isReserved(key) && !closesPorts && (had != has || before != after) {
			return fmt.Errorf("a change that involves the label %q", key)
		}
	}
	return nil
}

// checkUnreserved returns an error if any of the labels is reserved for admins.
func checkUnreserved(sets ...map[string]string) (err error) {
	for _, labels := range sets {
		err = cmp.Or(err, checkLabels(nil, labels))
	}
	return err
}

func isReserved(label string) bool {
	inFamily := func(family string) bool { return strings.HasPrefix(label+".", family+".") }
	return strings.HasPrefix(strings.ToLower(label), "shoal.") &&
		!slices.Contains(allowedLabels, label) && !slices.ContainsFunc(allowedLabelFamilies, inFamily)
}

func checkNetworkOptions(n *cluster.Network) error {
	if n.Spec.DriverConfiguration == nil {
		return nil
	}

	for _, key := range sortedKeys(n.Spec.DriverConfiguration.Options) {
		if !slices.Contains(allowedNetworkOptions, key) {
			return fmt.Errorf("the driver option %q", key)
		}
	}
	return nil
}
