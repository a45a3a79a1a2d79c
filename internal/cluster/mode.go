package cluster

// LabelCompatMode is "compose" on the services of a stack in that mode, whose files are read and run as Compose does.
// Services in the mode "swarm" have no such label, like those that Docker's client has deployed.
const LabelCompatMode = "shoal.reading"

// LabelEarlierRules is "true" on a service in the mode "compose" whose files were last read by version 0.3 or 0.4.
// Today the same files may name another volume, or give a secret another value. The next deploy removes the label.
const LabelEarlierRules = "shoal.earlier-rules"

// VersionLabels tell releases up to 0.7.0 that a service in the mode "compose" has today's behavior. Without them it
// was deployed by the rules of 0.3 or 0.4. Services keep them until the upgrade is finished.
var VersionLabels = map[string]string{"shoal.corrections": "0.4", "shoal.behavior": "0.5"}

// IsComposeMode reports whether the labels of a service or a task belong to a stack in the mode "compose".
func IsComposeMode(labels map[string]string) bool { return labels[LabelCompatMode] != "" }

// HasEarlierRules reports whether the labels of a service or a task have [LabelEarlierRules].
func HasEarlierRules(labels map[string]string) bool { return labels[LabelEarlierRules] != "" }
