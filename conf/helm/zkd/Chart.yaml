apiVersion: v2
name: zkd
description: An ensemble of zkd, a ZooKeeper-compatible server
type: application
version: 1.4.0
appVersion: "1.4.0"
keywords: [zookeeper]
