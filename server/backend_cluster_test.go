package server

import (
	"strings"
	"testing"
	"time"
)

func TestClusterConfig_RejectsContradictions(t *testing.T) {
	const others = "127.0.0.1:2"
	for _, c := range []struct {
		config ClusterConfig
		// want is part of the expected error, or empty if no error is expected.
		want string
	}{
		{ClusterConfig{}, ""},
		{ClusterConfig{Join: []string{others}}, "--raft-addr"},
		{ClusterConfig{TLSCA: "ca"}, "--raft-addr"},
		{ClusterConfig{RaftAddr: "127.0.0.1:1"}, ""},
		{ClusterConfig{RaftAddr: "127.0.0.1"}, "--raft-addr"},
		{ClusterConfig{RaftAddr: "127.0.0.1:1", AdvertiseAddr: "host"}, "--advertise-addr"},
		{ClusterConfig{RaftAddr: "127.0.0.1:1", AdvertiseAddr: ":1"}, "--advertise-addr"},
		{ClusterConfig{RaftAddr: "127.0.0.1:1", Join: []string{others, "127.0.0.1"}}, `--join "127.0.0.1"`},
		{ClusterConfig{RaftAddr: "127.0.0.1:1", BootstrapExpect: 3}, "--join"},
		{ClusterConfig{RaftAddr: "127.0.0.1:1", BootstrapExpect: 3, Join: []string{others}}, ""},
		{ClusterConfig{RaftAddr: "127.0.0.1:1", BootstrapExpect: -1}, "--bootstrap-expect -1"},
		{ClusterConfig{RaftAddr: "127.0.0.1:1", BootstrapExpect: 10, Join: []string{others}}, "at most 9 nodes"},
		{ClusterConfig{RaftAddr: "127.0.0.1:1", BootstrapExpect: 1, Nonvoter: true}, "--nonvoter"},
		{ClusterConfig{RaftAddr: "127.0.0.1:1", BootstrapExpect: 1, Join: []string{others, others}}, "--join has 2 addresses"},
		{ClusterConfig{RaftAddr: "0.0.0.0:1", AllowPlaintext: true}, "--advertise-addr"},
		{ClusterConfig{RaftAddr: ":1", AllowPlaintext: true}, "--advertise-addr"},
		{ClusterConfig{RaftAddr: "0.0.0.0:1", AdvertiseAddr: "n1:1", AllowPlaintext: true}, ""},
		{ClusterConfig{RaftAddr: "127.0.0.1:1", ElectionTimeout: 5 * time.Second}, ""},
		{ClusterConfig{RaftAddr: "127.0.0.1:1", ElectionTimeout: time.Millisecond}, "--election-timeout 1ms"},
		{ClusterConfig{RaftAddr: "127.0.0.1:1", ElectionTimeout: time.Minute}, "between 200ms and 10s"},
		{ClusterConfig{RaftAddr: "127.0.0.1:1", DeadVoterTimeout: time.Hour}, ""},
		{ClusterConfig{RaftAddr: "127.0.0.1:1", DeadVoterTimeout: time.Second}, "--dead-voter-timeout 1s"},
		{ClusterConfig{DeadVoterTimeout: time.Hour}, "--raft-addr"},
		{ClusterConfig{RaftAddr: "10.0.0.1:1"}, "--allow-node-plaintext"},
		{ClusterConfig{RaftAddr: "127.0.0.1:1", TLSCert: "cert"}, "must be used together"},
	} {
		err := c.config.validate(false)
		if (err != nil) != (c.want != "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%+v: %v, want %q", c.config, err, c.want)
		}
	}
}
