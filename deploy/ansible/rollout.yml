# Copyright The Deucalion Authors
# SPDX-License-Identifier: Apache-2.0

# Rolls out the prometheus.yml beside this file to nodes that read their own files. The nodes need
# --web.enable-lifecycle, and must have neither TLS nor passwords. List them in the inventory group
# "deucalion", and run:
#
#   ansible-playbook -i hosts rollout.yml
#
# The rollout is complete when the last task succeeds. Each change leaves a dated backup in
# /etc/deucalion. If a node rejects the file, the playbook restores that node's previous file, prints
# the error, and stops before the next node.
#
# If a node is stopped, the playbook ends with "Connection refused", and that node keeps its previous
# file. Skip the node with --limit '!HOST', and copy the file to it before you start it again. Expect
# the last task to fail in that run, because a stopped node cannot agree.

- hosts: deucalion
  become: true
  gather_facts: false
  # An invalid file must reach only one node, because a node cannot restart with it.
  serial: 1
  tasks:
    - name: Copy the configuration
      ansible.builtin.copy:
        src: prometheus.yml
        dest: /etc/deucalion/prometheus.yml
        backup: true
      register: copied
    - block:
        - name: Reload
          ansible.builtin.uri: &reload
            url: http://localhost:9090/-/reload
            method: POST
            return_content: true
            timeout: 60
          register: reloaded
      rescue:
        - name: Restore the previous file
          ansible.builtin.copy:
            src: "{{ copied.backup_file }}"
            dest: "{{ copied.dest }}"
            remote_src: true
          when: copied.backup_file is defined
        - name: Reload the previous file
          ansible.builtin.uri: *reload
        - name: Stop the rollout
          ansible.builtin.fail:
            msg: "{{ reloaded.content | default(reloaded.msg, true) }}"

- hosts: deucalion[0]
  gather_facts: false
  tasks:
    - name: Wait until all nodes agree
      ansible.builtin.command: deucalion peers --wait-for-agreement --timeout=1m
      changed_when: false
