UPDATE note SET text = 'migrated';
