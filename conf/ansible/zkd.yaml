# Installs or upgrades an ensemble, and restarts its servers one at a time. See docs/install.md.
#   ansible-playbook -i inventory.ini zkd.yaml -e zkd_deb=/path/to/zkd.deb
- name: Install new servers
  hosts: zkd
  become: true
  gather_facts: false
  any_errors_fatal: true
  vars:
    wheel: '[^:]*\.whl$'  # a path, not a URL
  tasks:
    - name: Check the variables
      ansible.builtin.assert:
        that: [zkd_deb is defined, zkd_id is defined]
        fail_msg: Specify the package with -e zkd_deb=FILE, and set zkd_id for each host in the inventory.
        quiet: true

    - name: Check the list of plugins
      ansible.builtin.assert:
        that: zkd_plugins | default([]) is not string
        fail_msg: >-
          zkd_plugins must be a list. On the command line, write -e '{"zkd_plugins": ["NAME"]}'.
        quiet: true

    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ zkd_deb }}"
        dest: /var/cache/zkd.deb
        mode: "644"
      register: zkd_package

    - name: Copy the plugins' wheels
      ansible.builtin.copy:
        src: "{{ item }}"
        dest: /var/cache/zkd-wheels/
        mode: "644"
      loop: "{{ zkd_plugins | default([]) | select('match', wheel) }}"
      register: zkd_wheels

    # The stamp is a file whose name changes with the list, a wheel or the package.
    - name: Prepare the plugins' installation
      ansible.builtin.set_fact:
        zkd_requirements: "{{ copies | map(attribute='dest') | list + names }}"
        zkd_stamp: >-
          /usr/lib/zkd/lib/zkd-plugins/.playbook-{{
          [names, copies | map(attribute='checksum') | list, zkd_package.checksum] | to_json | hash }}
      vars:
        copies: "{{ zkd_wheels.results | default([]) }}"
        names: "{{ zkd_plugins | default([]) | reject('match', wheel) | list }}"

    - name: Check for a server ID
      ansible.builtin.stat:
        path: /var/lib/zkd/myid
      register: myid

    # New servers start together, because none can serve without a majority.
    - name: Set up a new server
      when: not myid.stat.exists
      block:
        - name: Install the package without starting it
          ansible.builtin.apt: &package
            deb: /var/cache/zkd.deb
            policy_rc_d: 101

        - name: Install the initial plugins
          ansible.builtin.shell: &plugins
            cmd: >-
              zkd install-plugins --replace -- {{ zkd_requirements | map('quote') | join(' ') }}
              && touch {{ zkd_stamp }}
            creates: "{{ zkd_stamp }}"
          when: zkd_plugins is defined

        - name: Write the initial configuration
          ansible.builtin.template:
            src: zoo.cfg.j2
            dest: /etc/zkd/zoo.cfg
            group: zkd
            mode: "640"

        - name: Write the server ID
          ansible.builtin.command:
            cmd: zkd init /etc/zkd/zoo.cfg --myid {{ zkd_id | int }}
            creates: /var/lib/zkd/myid

    - name: Start the server
      ansible.builtin.systemd:
        name: zkd
        state: started
        enabled: true
        daemon_reload: true

- name: Upgrade and configure one server at a time
  hosts: zkd
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  vars:
    members: >-
      {% for host in groups['zkd'] %}{{ hostvars[host].zkd_address | default(host) }}:2181{{
      '' if loop.last else ',' }}{% endfor %}
  tasks:
    - name: Wait until all servers are serving
      ansible.builtin.command: &serving
        argv: [zkd, status, --server, "{{ members }}", --wait, "{{ zkd_wait | default(300) }}"]
      changed_when: false

    - name: Upgrade the package
      ansible.builtin.apt: *package

    - name: Install the plugins
      ansible.builtin.shell: *plugins
      when: zkd_plugins is defined

    - name: Write the configuration
      ansible.builtin.template:
        src: zoo.cfg.j2
        dest: /etc/zkd/zoo.cfg
        group: zkd
        mode: "640"
        validate: zkd config check --strict %s

    # Not a handler: a run that was interrupted after a change must still restart the server.
    # dpkg writes zkd.list at each installation.
    - name: Check for changes since the server started
      ansible.builtin.shell: >-
        find /etc/zkd/zoo.cfg /var/lib/dpkg/info/zkd.list $(ls -d /usr/lib/zkd/lib/zkd-plugins 2>/dev/null)
        -maxdepth 0 -newerct "$(systemctl show --timestamp=us+utc -P ExecMainStartTimestamp zkd)"
      register: newer
      changed_when: false

    # An unchanged file can need a plugin that is now missing, or that was compiled for another Python.
    - name: Check that the server can start
      ansible.builtin.command: zkd config check /etc/zkd/zoo.cfg
      changed_when: false
      when: newer.stdout != ''

    - name: Restart the server
      ansible.builtin.systemd:
        name: zkd
        state: restarted
        daemon_reload: true
      when: newer.stdout != '' or zkd_restart | default(false) | bool

    - name: Wait until the server is back
      ansible.builtin.command: *serving
      changed_when: false
