// Package cluster_test tests nodes and managers through faults and time, and the images and logs that they keep.
package cluster_test
